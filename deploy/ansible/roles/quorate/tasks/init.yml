---
- name: Have the next run repeat a failed attempt
  ansible.builtin.import_tasks: mark_unfinished.yml

# systemd restarts the master of a failed `init`. Once that has created the cluster, `init` refuses to run
# again, and all that is left of it is to wait for the services and to encrypt traffic.
- name: Run quorate init
  ansible.builtin.command:
    argv: "{{ [quorate_binary, 'init', '--address', quorate_address, '--name', quorate_name] + quorate_init_options }}"
  register: quorate_init
  changed_when: quorate_init.rc == 0
  failed_when:
    - quorate_init.rc != 0
    - "'already belongs to a cluster' not in quorate_init.stderr or '--encrypt-traffic' in quorate_init_options"

- name: Wait until the cluster of an earlier attempt is healthy
  ansible.builtin.include_tasks: healthy.yml
  when: quorate_init.rc != 0

- name: Mark the setup as finished
  ansible.builtin.file:
    path: "{{ quorate_marker }}"
    state: absent
