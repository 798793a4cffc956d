---
# See deploy/ansible/README.md. quorate_package and quorate_address have no default.
quorate_name: "{{ inventory_hostname_short | lower }}"
quorate_init_options: []
quorate_join_options: []
quorate_finalize: false
quorate_wait_seconds: 300
quorate_reboot: required
quorate_reboot_seconds: 1200
quorate_reboot_allow_downtime: false
