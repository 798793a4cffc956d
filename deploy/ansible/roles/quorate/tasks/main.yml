---
- name: Check the variables
  ansible.builtin.assert:
    that:
      - quorate_package is defined
      - quorate_address is defined
      - quorate_play_masters | length > 0
      - ansible_play_batch == ansible_play_hosts
    fail_msg: >-
      Set quorate_package and quorate_address, include a master in --limit, and do not use `serial`:
      the role takes one machine at a time itself.
    quiet: true

- name: Check that what runs can be upgraded
  ansible.builtin.import_tasks: check_release.yml

- name: Install the package, which restarts nothing
  ansible.builtin.import_tasks: install.yml

- name: Create the cluster and join the machines
  ansible.builtin.include_tasks: cluster.yml
  when: not ansible_check_mode

- name: Restart the services that run a replaced binary
  ansible.builtin.include_tasks: upgrade.yml
  when: not ansible_check_mode
