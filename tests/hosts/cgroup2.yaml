# Has limits, and stays within them until the test makes it exceed them.
apiVersion: v1
kind: Pod
metadata: {name: limited}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers:
    - name: main
      image: busybox:local
      command: [/bin/busybox, sleep, inf]
      resources:
        limits: {memory: 64Mi, cpu: 500m}
---
# Has no requests, and so is the first to be evicted.
apiVersion: v1
kind: Pod
metadata: {name: greedy}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: main
      image: busybox:local
      command: [/bin/busybox, sleep, inf]
---
# Uses less than it requests, and must survive the others.
apiVersion: v1
kind: Pod
metadata: {name: bystander}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: main
      image: busybox:local
      command: [/bin/busybox, sleep, inf]
      resources:
        requests: {memory: 32Mi}
