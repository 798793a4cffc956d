# Every kind of fault, for three replicas of web.yaml.
target: {selector: app=web}
rest: 2s
probes:
  - name: home
    http: {service: web, contains: served}
    timeout: 1s
    max-recovery: 5s
  - name: port
    tcp: {service: web}
    timeout: 1s
    max-errors: 50%
steps:
  - fault: delete-pod
  - fault: kill-pod
  - {fault: pause-pod, duration: 6s}
  - {fault: cpu-pressure, duration: 3s, threads: 1}
  - {fault: memory-pressure, duration: 3s, pods: all}
  - {fault: disk-pressure, duration: 3s, size: 8Mi}
  - {fault: packet-loss, duration: 3s}
  - {fault: partition, duration: 3s, with: {selector: app=web}}
  - {fault: dns-failure, duration: 3s, pods: all}
  - {fault: drain-node, duration: 6s}
  - {fault: cut-node, duration: 8s}
  - fault: kill-master
  - {fault: pause-master, duration: 3s}
  - {fault: cut-master, duration: 3s}
