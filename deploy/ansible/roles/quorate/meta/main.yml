---
galaxy_info:
  author: Quorate developers
  description: Installs, joins, upgrades and reboots the machines of a Quorate cluster, one at a time
  license: Apache-2.0
  min_ansible_version: "2.15"
  standalone: false
dependencies: []
