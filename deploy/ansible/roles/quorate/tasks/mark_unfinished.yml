---
- name: Create the configuration directory
  ansible.builtin.file:
    path: "{{ quorate_marker | dirname }}"
    state: directory
    mode: "0755"

- name: Mark the setup as unfinished
  ansible.builtin.file:
    path: "{{ quorate_marker }}"
    state: touch
    mode: "0644"
