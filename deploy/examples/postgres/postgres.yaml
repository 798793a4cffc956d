# PostgreSQL that moves to another node when its own fails. It needs the StorageClass `replicated` and
# the Secret `postgres`; see docs/reference/glusterfs.md.
apiVersion: v1
kind: Service
metadata:
  name: postgres
spec:
  selector: {app: postgres}
  ports:
  - port: 5432
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: postgres
spec:
  serviceName: postgres
  selector:
    matchLabels: {app: postgres}
  template:
    metadata:
      labels: {app: postgres}
      annotations:
        quorate.dev/fencing: "true"
    spec:
      containers:
      - name: postgres
        image: postgres:18
        env:
        - {name: POSTGRES_USER, value: postgres}
        - {name: POSTGRES_PASSWORD_FILE, value: /run/secrets/postgres/password}
        # By default, crash recovery opens every file twice, which is slow on a network file system.
        - {name: POSTGRES_INITDB_ARGS, value: --set recovery_init_sync_method=syncfs}
        resources:
          requests: {cpu: 500m, memory: 256Mi}
        readinessProbe:
          exec:
            command: [pg_isready, --host, 127.0.0.1, --username, postgres]
          periodSeconds: 1
          timeoutSeconds: 10
        # Only a restart replaces a mount that has lost its quorum.
        livenessProbe:
          exec:
            command: [ls, /var/lib/postgresql]
          periodSeconds: 5
          timeoutSeconds: 30
          failureThreshold: 2
        volumeMounts:
        - {name: data, mountPath: /var/lib/postgresql}
        - {name: password, mountPath: /run/secrets/postgres}
      volumes:
      - name: password
        secret: {secretName: postgres}
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      storageClassName: replicated
      accessModes: [ReadWriteOncePod]
      resources:
        requests: {storage: 10Gi}
