---
- name: Find out which machines belong to a cluster
  ansible.builtin.stat:
    path: /etc/quorate/machine.env
    get_checksum: false
  register: quorate_settings

- name: Find out where init or join has not succeeded yet
  ansible.builtin.stat:
    path: "{{ quorate_marker }}"
    get_checksum: false
  register: quorate_unfinished

- name: Note the machines that are set up
  ansible.builtin.set_fact:
    quorate_is_member: "{{ quorate_settings.stat.exists and not quorate_unfinished.stat.exists }}"

- name: Choose the master that runs the cluster's commands
  ansible.builtin.set_fact:
    quorate_control: "{{ (quorate_members + quorate_play_masters) | first }}"
    quorate_is_new: "{{ quorate_members | length == 0 }}"
  vars:
    quorate_members: >-
      {{ quorate_play_masters | map('extract', hostvars) | selectattr('quorate_is_member')
         | map(attribute='inventory_hostname') | list }}

- name: Refuse to create a second cluster
  ansible.builtin.assert:
    that:
      - quorate_play_masters == groups.quorate_masters
      - not quorate_settings.stat.exists or inventory_hostname == quorate_control
    fail_msg: >-
      No master in this run belongs to a cluster, but other machines may. Include a master that does,
      or all masters if the cluster is new.
    quiet: true
  when: quorate_is_new

# Without waiting, because a master may need the others to start.
- name: Start the services that are enabled and not running
  ansible.builtin.shell: |
    for unit in quorate-master quorate-agent; do
        if systemctl is-enabled --quiet "$unit" && ! systemctl is-active --quiet "$unit"; then
            systemctl start --no-block "$unit" || exit
            echo "$unit"
        fi
    done
  register: quorate_started
  changed_when: quorate_started.stdout != ''
  when: quorate_settings.stat.exists

- name: Create the cluster
  ansible.builtin.include_tasks: init.yml
  when: quorate_is_new and inventory_hostname == quorate_control

# Ansible runs includes in the order in which the hosts reach them, and an include cannot have a `throttle` itself.
- name: Join in the inventory's order
  throttle: 1
  block:
    - name: Join one machine at a time
      ansible.builtin.include_tasks: join.yml
      loop: "{{ ansible_play_hosts }}"
      loop_control:
        loop_var: quorate_machine
      when:
        - inventory_hostname == quorate_machine
        - inventory_hostname != quorate_control
        - not quorate_is_member

- name: Wait until the cluster is healthy with the started services
  ansible.builtin.include_tasks: healthy.yml
  when: quorate_started is changed
