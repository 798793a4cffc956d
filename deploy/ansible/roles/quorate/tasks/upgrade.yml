---
# Asking the processes, and not whether this run installed something, lets an interrupted run resume.
- name: Find the services that run a replaced binary
  ansible.builtin.shell: |
    for service in master agent; do
        pid=$(systemctl show --value --property MainPID "quorate-$service") || exit
        [ "$pid" = 0 ] || [ "/proc/$pid/exe" -ef {{ quorate_binary }} ] || echo "$service"
    done
  register: quorate_processes
  changed_when: false

- name: Note those services
  ansible.builtin.set_fact:
    quorate_master_is_old: "{{ 'master' in quorate_processes.stdout_lines }}"
    quorate_agent_is_old: "{{ 'agent' in quorate_processes.stdout_lines }}"

- name: Restart one master at a time
  ansible.builtin.include_tasks: restart_master.yml
  loop: "{{ quorate_play_masters | map('extract', hostvars, 'quorate_master_is_old') | select | list }}"
  loop_control:
    loop_var: quorate_round

# As for the joins in cluster.yml.
- name: Restart agents in the inventory's order
  throttle: 1
  block:
    - name: Restart one agent at a time
      ansible.builtin.include_tasks: restart_agent.yml
      loop: "{{ ansible_play_hosts }}"
      loop_control:
        loop_var: quorate_machine
      when: inventory_hostname == quorate_machine and quorate_agent_is_old

- name: Finalize the upgrade
  ansible.builtin.command:
    argv: "{{ quorate_cli + ['upgrade', 'finalize'] }}"
  register: quorate_finalized
  changed_when: "'already' not in quorate_finalized.stdout"
  when: quorate_finalize | bool and inventory_hostname == quorate_control
