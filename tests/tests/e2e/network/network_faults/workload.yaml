# A web server on each node, with a file of many full-size packets.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - name: httpd
          image: busybox:local
          command: [busybox, sh, -c, busybox head -c 300000 /dev/zero >/file; exec busybox httpd -f -p 8080 -h /]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
