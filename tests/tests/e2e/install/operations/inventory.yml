---
quorate_masters:
  hosts:
    m1: {quorate_address: 192.0.2.1}
    m2: {quorate_address: 192.0.2.2}
    m3: {quorate_address: 192.0.2.3}
quorate_workers:
  hosts: {}
all:
  vars:
    ansible_ssh_executable: "{{ inventory_dir }}/../../../../machines/ssh.sh"
    ansible_ssh_args: ""
    ansible_ssh_transfer_method: piped
    ansible_pipelining: true
    ansible_python_interpreter: /usr/bin/python3
    ansible_become: false
