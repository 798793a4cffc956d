---
quorate_masters:
  hosts:
    m1: {ansible_host: 192.0.2.1, quorate_address: 192.0.2.1}
    m2: {ansible_host: 192.0.2.2, quorate_address: 192.0.2.2}
    m3: {ansible_host: 192.0.2.3, quorate_address: 192.0.2.3}
quorate_workers:
  hosts:
    w1: {ansible_host: 192.0.2.11, quorate_address: 192.0.2.11}
