---
- name: Check the variables
  ansible.builtin.assert:
    that:
      - quorate_reboot in ['required', 'always']
      - ansible_play_batch | length == 1
    fail_msg: "Set quorate_reboot to `required` or `always`, and run these tasks with `serial: 1`."
    quiet: true

- name: Find out whether an update has asked for a reboot
  ansible.builtin.stat:
    path: /var/run/reboot-required
    get_checksum: false
  register: quorate_reboot_marker

- name: Reboot the machine
  when: quorate_reboot == 'always' or quorate_reboot_marker.stat.exists
  vars:
    # No package is named here, so the binary is in either of its two places.
    quorate_binary: quorate
    quorate_control: "{{ groups.quorate_masters | first }}"
    quorate_master: "{{ quorate_names.stdout_lines[0] }}"
    quorate_node: "{{ quorate_names.stdout_lines[1] }}"
    quorate_before: "{{ quorate_status_before.stdout | from_json }}"
    quorate_is_master: "{{ quorate_master in quorate_before.masters | map(attribute='name') }}"
    quorate_is_node: "{{ quorate_node in quorate_before.nodes | map(attribute='name') }}"
  environment:
    PATH: /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
  block:
    - name: Read the names of its master and its node
      ansible.builtin.shell: . /etc/quorate/machine.env && printf '%s\n' "$MASTER" "$NODE" end
      register: quorate_names
      changed_when: false
      check_mode: false

    - name: Check that the cluster can lose it
      ansible.builtin.import_tasks: reboot_check.yml

    - name: Reboot, and wait for the machine
      ansible.builtin.reboot:
        reboot_timeout: "{{ quorate_reboot_seconds | int }}"

    - name: Wait for its master, its node and the pods
      ansible.builtin.import_tasks: reboot_wait.yml
      when: not ansible_check_mode
