---
- name: Create a join token
  ansible.builtin.command:
    argv: "{{ quorate_cli + ['token', 'create', '--role', quorate_role, '--ttl', '10m'] }}"
  vars:
    quorate_role: "{{ 'master' if inventory_hostname in groups.quorate_masters else 'node' }}"
  delegate_to: "{{ quorate_control }}"
  register: quorate_token
  changed_when: true
  no_log: true

- name: Have the next run repeat a failed attempt
  ansible.builtin.import_tasks: mark_unfinished.yml

- name: Join the cluster
  ansible.builtin.command:
    argv: "{{ [quorate_binary, 'join', '-', '--address', quorate_address, '--name', quorate_name] + quorate_join_options }}"
    stdin: "{{ quorate_token.stdout }}"
  register: quorate_join
  changed_when: true
  failed_when: false
  no_log: true

- name: Report why the join failed
  ansible.builtin.fail:
    msg: "{{ quorate_join.stderr | default('') | replace(quorate_token.stdout, 'TOKEN') }}"
  when: quorate_join.rc | default(1) != 0

- name: Mark the setup as finished
  ansible.builtin.file:
    path: "{{ quorate_marker }}"
    state: absent

- name: Wait until the cluster is healthy
  ansible.builtin.import_tasks: healthy.yml
