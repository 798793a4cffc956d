---
- name: Restart the agent
  ansible.builtin.systemd:
    name: quorate-agent
    state: restarted
    daemon_reload: true

- name: Wait until the cluster is healthy
  ansible.builtin.import_tasks: healthy.yml
