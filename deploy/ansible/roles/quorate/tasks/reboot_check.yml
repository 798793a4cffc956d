---
- name: Get the cluster's status
  ansible.builtin.command:
    argv: "{{ quorate_cli + ['status', '-o', 'json'] }}"
  delegate_to: "{{ quorate_control }}"
  register: quorate_status_before
  changed_when: false
  failed_when: not quorate_status_before.stdout
  check_mode: false

- name: Refuse while the cluster is unhealthy
  ansible.builtin.assert:
    that: quorate_before.health == 'healthy'
    fail_msg: >-
      {{ inventory_hostname }} was not rebooted, because the cluster is {{ quorate_before.health }}:
      {{ quorate_before.problems | join('; ') }}
    quiet: true

- name: Refuse a machine of another cluster
  ansible.builtin.assert:
    that: quorate_is_master or quorate_is_node
    fail_msg: >-
      {{ inventory_hostname }} was not rebooted, because the cluster of {{ quorate_control }} has no master
      or node of its name. Check the inventory.
    quiet: true

- name: Refuse to lose the quorum
  ansible.builtin.assert:
    that: quorate_before.tolerance > 0 or (quorate_has_no_spare and quorate_reboot_allow_downtime | bool)
    fail_msg: >-
      {{ inventory_hostname }} was not rebooted, because the cluster would lose its quorum without this master.
      {{ 'With fewer than three masters, set quorate_reboot_allow_downtime=true to accept that.'
         if quorate_has_no_spare else 'See `quorate status`.' }}
    quiet: true
  vars:
    quorate_has_no_spare: "{{ quorate_before.masters | rejectattr('learner') | list | length < 3 }}"
  when: quorate_is_master
