# Traefik as the cluster's ingress controller, on ports 80 and 443 of a LoadBalancer Service.
#
# `quorate addon install traefik` creates these objects, and keeps your later changes to them.
apiVersion: v1
kind: Namespace
metadata:
  name: traefik
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: traefik
  namespace: traefik
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: traefik
rules:
# Traefik watches the Secrets of all namespaces, because any Ingress may name one for TLS.
- apiGroups: [""]
  resources: [nodes, secrets, services]
  verbs: [get, list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]
- apiGroups: [networking.k8s.io]
  resources: [ingressclasses, ingresses]
  verbs: [get, list, watch]
- apiGroups: [networking.k8s.io]
  resources: [ingresses/status]
  verbs: [update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: traefik
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: traefik
subjects:
- kind: ServiceAccount
  name: traefik
  namespace: traefik
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: traefik
  annotations:
    ingressclass.kubernetes.io/is-default-class: "true"
spec:
  controller: traefik.io/ingress-controller
---
apiVersion: v1
kind: Service
metadata:
  name: traefik
  namespace: traefik
spec:
  type: LoadBalancer
  # Traefik sees its clients' addresses. Only nodes that run it answer, hence the DaemonSet.
  externalTrafficPolicy: Local
  selector:
    app.kubernetes.io/name: traefik
  ports:
  - {name: http, port: 80, targetPort: http}
  - {name: https, port: 443, targetPort: https}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: traefik-middlewares
  namespace: traefik
data:
  # While this is "true", the leader adds redirects.yaml, which sends the hosts with TLS to HTTPS.
  redirect-http: "true"
  # Tries another pod if a connection fails. A request that was sent is not repeated.
  middlewares.yaml: |
    http:
      middlewares:
        retry:
          retry: {attempts: 8}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: traefik
  namespace: traefik
spec:
  updateStrategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels:
      app.kubernetes.io/name: traefik
  template:
    metadata:
      labels:
        app.kubernetes.io/name: traefik
    spec:
      serviceAccountName: traefik
      # Traefik reads its settings from TRAEFIK_* variables, which the Service would also define.
      enableServiceLinks: false
      # Covers the preStop sleep and Traefik's grace timeout.
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: traefik
        image: traefik:v3.7.1
        args:
        - --global.checkNewVersion=false
        - --global.sendAnonymousUsage=false
        - --log.level=INFO
        - --entryPoints.web.address=:8000
        - --entryPoints.web.asDefault=true
        - --entryPoints.web.transport.lifeCycle.graceTimeOut=30s
        - --entryPoints.websecure.address=:8443
        - --entryPoints.websecure.asDefault=true
        - --entryPoints.websecure.transport.lifeCycle.graceTimeOut=30s
        - --entryPoints.websecure.http.tls=true
        # The time for a whole request. The default, 60 s, cuts off uploads.
        - --entryPoints.web.transport.respondingTimeouts.readTimeout=1h
        - --entryPoints.websecure.transport.respondingTimeouts.readTimeout=1h
        # The node's IPv6 relay names its visitors. It connects from inside the pod, from this address.
        - --entryPoints.web.proxyProtocol.trustedIPs=127.0.0.6/32
        - --entryPoints.websecure.proxyProtocol.trustedIPs=127.0.0.6/32
        - --entryPoints.traefik.address=:8080
        - --ping=true
        # Traefik connects to pod IPs, and without a quorum it does not learn that a node has died.
        - --serversTransport.forwardingTimeouts.dialTimeout=2s
        - --entryPoints.web.http.middlewares=retry@file
        - --entryPoints.websecure.http.middlewares=retry@file
        - --providers.file.directory=/config
        - --providers.kubernetesIngress=true
        - --providers.kubernetesIngress.ingressEndpoint.publishedService=traefik/traefik
        # As the Ingress API specifies: the prefix /shop matches /shop/cart, but not /shopping.
        - --providers.kubernetesIngress.strictPrefixMatching=true
        # A Service without ready pods yields 503, instead of another Ingress's response or 404.
        - --providers.kubernetesIngress.allowEmptyServices=true
        ports:
        - {name: http, containerPort: 8000}
        - {name: https, containerPort: 8443}
        - {name: ping, containerPort: 8080}
        readinessProbe:
          httpGet: {path: /ping, port: ping}
          # /ping succeeds before Traefik has loaded the Ingresses, and until then it returns 404.
          initialDelaySeconds: 5
          periodSeconds: 2
          timeoutSeconds: 2
        livenessProbe:
          httpGet: {path: /ping, port: ping}
          initialDelaySeconds: 15
          periodSeconds: 10
          timeoutSeconds: 5
        lifecycle:
          # Keeps accepting connections until every node has removed the endpoint.
          preStop:
            sleep: {seconds: 5}
        resources:
          requests: {cpu: 100m, memory: 64Mi}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
        volumeMounts:
        - {name: middlewares, mountPath: /config, readOnly: true}
      volumes:
      - name: middlewares
        configMap: {name: traefik-middlewares}
