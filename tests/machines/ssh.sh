#!/usr/bin/env bash
# Stands in for ssh, so that Ansible reaches the machines of the lab QUORATE_LAB: ssh.sh ... HOST COMMAND
exec "$(dirname "$0")/machines.sh" "$QUORATE_LAB" on "${@: -2:1}" sh -c "${@: -1}"
