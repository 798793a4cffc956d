---
- name: Install, join and upgrade Quorate
  hosts: quorate_masters:quorate_workers
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - quorate
