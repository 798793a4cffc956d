---
quorate_is_deb: "{{ quorate_package.endswith('.deb') }}"
quorate_binary: "{{ '/usr/bin/quorate' if quorate_is_deb else '/usr/local/bin/quorate' }}"
quorate_cli: ["{{ quorate_binary }}", --cluster, /etc/quorate]
quorate_copy: /var/cache/quorate/package.{{ 'deb' if quorate_is_deb else 'tar' }}
quorate_retries: "{{ quorate_wait_seconds | int // 2 }}"
quorate_play_masters: "{{ groups.quorate_masters | select('in', ansible_play_hosts) | list }}"
# Exists from the start of `init` or `join` until it has succeeded: both can fail after writing machine.env.
quorate_marker: /etc/quorate/setup-unfinished
