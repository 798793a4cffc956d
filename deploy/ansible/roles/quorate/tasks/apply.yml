---
- name: Wait until the cluster is healthy
  ansible.builtin.import_tasks: healthy.yml

- name: Ask for the machines
  ansible.builtin.command:
    argv: "{{ quorate_cli + ['upgrade', 'plan', '-o', 'json'] }}"
  register: quorate_plan
  changed_when: false

# The command acts on the whole cluster, so it is not for a run with --limit.
- name: Apply the upgrade
  ansible.builtin.command:
    argv: "{{ quorate_cli + ['upgrade', 'apply', '--timeout', quorate_wait_seconds ~ 's'] }}"
  register: quorate_applied
  changed_when: "'nothing to restart' not in quorate_applied.stdout"
  any_errors_fatal: true
  vars:
    quorate_order: "{{ quorate_plan.stdout | from_json }}"
  when: (quorate_order.masters + quorate_order.agents) | map(attribute='name') | unique | list | length <= ansible_play_hosts | length
