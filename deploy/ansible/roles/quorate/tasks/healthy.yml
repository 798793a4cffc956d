---
- name: Wait until the status is healthy
  ansible.builtin.command:
    argv: "{{ quorate_cli + ['status', '-o', 'json'] }}"
  delegate_to: "{{ quorate_control }}"
  register: quorate_status
  until: quorate_status.rc == 0 and (quorate_status.stdout | from_json).health == 'healthy'
  retries: "{{ quorate_retries }}"
  delay: 2
  changed_when: false
