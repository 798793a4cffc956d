# Three web servers behind a floating address. Each exits at once on SIGTERM, and its preStop hook
# reports to the test at 192.0.2.254.
apiVersion: v1
kind: ConfigMap
metadata: {name: load-balancer-pool, namespace: kube-system}
data: {addresses: 192.0.2.200}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: httpd
          image: busybox:local
          command:
            - busybox
            - sh
            - -c
            - trap exit TERM; busybox hostname >/name; busybox httpd -f -p 8080 -h / & wait
          readinessProbe: {httpGet: {path: /name, port: 8080}, periodSeconds: 1, timeoutSeconds: 5}
          lifecycle:
            preStop:
              exec:
                command:
                  - busybox
                  - sh
                  - -c
                  - busybox sleep 1; busybox wget -q -O - http://192.0.2.254:9000/$(busybox hostname)
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: LoadBalancer
  loadBalancerIP: 192.0.2.200
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
