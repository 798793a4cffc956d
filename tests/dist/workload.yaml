# One web server on each node, with a ConfigMap, a hostPath and a memory-backed volume.
apiVersion: v1
kind: ConfigMap
metadata: {name: page}
data:
  index.html: |
    served
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: httpd
          image: busybox:local
          command: [busybox, httpd, -f, -p, "8080", -h, /www]
          readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1}
          volumeMounts:
            - {name: page, mountPath: /www}
            - {name: host, mountPath: /host}
            - {name: scratch, mountPath: /scratch}
      volumes:
        - {name: page, configMap: {name: page}}
        - {name: host, hostPath: {path: /srv/web, type: DirectoryOrCreate}}
        - {name: scratch, emptyDir: {medium: Memory}}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: NodePort
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080, nodePort: 30080}]
