---
- name: Find out which machines belong to a cluster
  ansible.builtin.stat:
    path: /etc/quorate/machine.env
    get_checksum: false
  register: quorate_settings

- name: Choose the master that runs the cluster's commands
  ansible.builtin.set_fact:
    quorate_control: "{{ (quorate_members + quorate_play_masters) | first }}"
    quorate_is_new: "{{ quorate_members | length == 0 }}"
  vars:
    quorate_members: >-
      {{ quorate_play_masters | map('extract', hostvars) | selectattr('quorate_settings.stat.exists')
         | map(attribute='inventory_hostname') | list }}

- name: Refuse to create a second cluster
  ansible.builtin.assert:
    that:
      - quorate_play_masters == groups.quorate_masters
      - not quorate_settings.stat.exists
    fail_msg: >-
      No master in this run belongs to a cluster, but other machines may. Include a master that does,
      or all masters if the cluster is new.
    quiet: true
  when: quorate_is_new

- name: Create the cluster
  ansible.builtin.command:
    argv: "{{ [quorate_binary, 'init', '--address', quorate_address, '--name', quorate_name] + quorate_init_options }}"
    creates: /etc/quorate/machine.env
  when: quorate_is_new and inventory_hostname == quorate_control

- name: Join one machine at a time
  ansible.builtin.include_tasks: join.yml
  loop: "{{ ansible_play_hosts }}"
  loop_control:
    loop_var: quorate_machine
  when:
    - inventory_hostname == quorate_machine
    - inventory_hostname != quorate_control
    - not quorate_settings.stat.exists
