---
- name: Reboot the machines one at a time
  hosts: quorate_masters:quorate_workers
  become: true
  gather_facts: false
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Reboot this machine if it is due
      ansible.builtin.import_role:
        name: quorate
        tasks_from: reboot
