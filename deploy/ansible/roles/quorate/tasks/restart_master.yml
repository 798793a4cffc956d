---
- name: Wait until the cluster is healthy
  ansible.builtin.import_tasks: healthy.yml
  when: inventory_hostname == quorate_control

- name: Ask which masters are safe to restart
  ansible.builtin.command:
    argv: "{{ quorate_cli + ['upgrade', 'plan', '-o', 'json'] }}"
  register: quorate_plan
  changed_when: false
  when: inventory_hostname == quorate_control

- name: Publish the name of this machine's master
  ansible.builtin.set_fact:
    quorate_member: "{{ quorate_name }}"

# The plan lists followers first. With fewer than three masters, every restart interrupts the API.
- name: Choose the next master
  ansible.builtin.set_fact:
    quorate_next: "{{ quorate_allowed | select('in', quorate_old) | first | default('') }}"
  vars:
    quorate_order: "{{ hostvars[quorate_control].quorate_plan.stdout | from_json }}"
    quorate_allowed: >-
      {{ (quorate_order.masters | map(attribute='name') | list) if quorate_order.needs_downtime
         else quorate_order.safe_to_restart }}
    quorate_old: >-
      {{ quorate_play_masters | map('extract', hostvars) | selectattr('quorate_master_is_old')
         | map(attribute='quorate_member') | list }}

- name: Stop if no restart is safe
  ansible.builtin.fail:
    msg: No master that runs a replaced binary is safe to restart. See `quorate upgrade plan`, and check quorate_name.
  when: quorate_next == ''

- name: Restart that master
  when: quorate_member == quorate_next
  block:
    # A master's start has no time limit; the wait below has one.
    - name: Restart the master
      ansible.builtin.systemd:
        name: quorate-master
        state: restarted
        daemon_reload: true
        no_block: true

    - name: Wait until it runs the new binary
      ansible.builtin.shell: >-  # noqa: command-instead-of-module
        [ "/proc/$(systemctl show --value --property MainPID quorate-master)/exe" -ef {{ quorate_binary }} ]
      register: quorate_process
      until: quorate_process.rc == 0
      retries: "{{ quorate_retries }}"
      delay: 2
      changed_when: false

    - name: Wait until it has rejoined
      ansible.builtin.import_tasks: healthy.yml

    - name: Note that it is done
      ansible.builtin.set_fact:
        quorate_master_is_old: false
