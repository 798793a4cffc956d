---
# This release cannot run beside such processes, so restarting one machine at a time would stop halfway.
- name: Look for services older than 0.4, and for a cluster version below 4
  ansible.builtin.shell: |
    for service in master agent; do
        pid=$(systemctl show --value --property MainPID "quorate-$service") || exit
        [ "$pid" != 0 ] || continue
        "/proc/$pid/exe" --version | grep '^quorate 0[.][0-3][.]'
        [ "$service" = agent ] || "/proc/$pid/exe" --cluster /etc/quorate status -o json | grep '"clusterVersion": [1-3],*$'
    done
    true
  register: quorate_too_old
  changed_when: false
  check_mode: false

- name: Refuse to upgrade them
  ansible.builtin.assert:
    that: quorate_too_old.stdout == ''
    fail_msg: >-
      The role needs release 0.4 at cluster version 4, and found {{ quorate_too_old.stdout_lines | first | default('') | trim(', ') }}.
      Either upgrade to 0.4 with that release's role and finalize first, or stop all masters and agents and start them
      with this release: see docs/reference/upgrades.md.
    quiet: true
  any_errors_fatal: true
