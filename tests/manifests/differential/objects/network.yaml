- apiVersion: v1
  kind: Service
  metadata: {name: web, namespace: test}
  spec:
    type: ClusterIP
    selector: {app: front}
    sessionAffinity: ClientIP
    sessionAffinityConfig: {clientIP: {timeoutSeconds: 600}}
    internalTrafficPolicy: Local
    ipFamilyPolicy: SingleStack
    ipFamilies: [IPv4]
    ports:
      - {name: http, port: 80, targetPort: http, protocol: TCP, appProtocol: http}
      - {name: dns, port: 53, targetPort: 5353, protocol: UDP}
- apiVersion: v1
  kind: Service
  metadata: {name: public, namespace: test}
  spec:
    type: LoadBalancer
    selector: {app: front}
    externalTrafficPolicy: Local
    healthCheckNodePort: 30020
    allocateLoadBalancerNodePorts: true
    loadBalancerClass: example.com/balancer
    loadBalancerSourceRanges: [192.0.2.0/24]
    externalIPs: [192.0.2.10]
    trafficDistribution: PreferClose
    ports: [{port: 443, nodePort: 30010}]
- apiVersion: v1
  kind: Service
  metadata: {name: headless, namespace: test}
  spec: {clusterIP: None, clusterIPs: [None], publishNotReadyAddresses: true, selector: {app: db}}
- apiVersion: v1
  kind: Service
  metadata: {name: alias, namespace: test}
  spec: {type: ExternalName, externalName: db.example.com}
- apiVersion: v1
  kind: Endpoints
  metadata: {name: external, namespace: test}
  subsets:
    - addresses: [{ip: 192.0.2.1, hostname: one, nodeName: worker}]
      notReadyAddresses: [{ip: 192.0.2.2}]
      ports: [{name: http, port: 80, protocol: TCP, appProtocol: http}, {name: https, port: 443}]
- apiVersion: discovery.k8s.io/v1
  kind: EndpointSlice
  metadata: {name: external, namespace: test}
  addressType: IPv4
  endpoints:
    - addresses: [192.0.2.1]
      conditions: {ready: true}
      hostname: one
      nodeName: worker
      zone: a
      hints: {forZones: [{name: a}]}
  ports: [{name: http, port: 80, protocol: TCP, appProtocol: http}]
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata: {name: web, namespace: test}
  spec:
    ingressClassName: edge
    defaultBackend: {resource: {apiGroup: example.com, kind: Bucket, name: static}}
    tls: [{hosts: [www.example.com], secretName: tls}]
    rules:
      - host: www.example.com
        http:
          paths:
            - {path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}
            - {path: /api, pathType: ImplementationSpecific, backend: {service: {name: web, port: {name: http}}}}
- apiVersion: networking.k8s.io/v1
  kind: IngressClass
  metadata: {name: edge}
  spec:
    controller: example.com/edge
    parameters: {apiGroup: example.com, kind: Settings, name: edge, scope: Namespace, namespace: test}
- apiVersion: networking.k8s.io/v1
  kind: NetworkPolicy
  metadata: {name: web, namespace: test}
  spec:
    podSelector: {matchLabels: {app: front}}
    policyTypes: [Ingress, Egress]
    ingress:
      - from: [{podSelector: {matchLabels: {app: edge}}, namespaceSelector: {matchLabels: {team: a}}}]
        ports: [{port: http}]
    egress:
      - to: [{ipBlock: {cidr: 192.0.2.0/24, except: [192.0.2.128/25]}}]
        ports: [{protocol: UDP, port: 5000, endPort: 6000}]
- apiVersion: networking.k8s.io/v1
  kind: ServiceCIDR
  metadata: {name: extra}
  spec: {cidrs: [192.0.2.0/24]}
- apiVersion: networking.k8s.io/v1
  kind: IPAddress
  metadata: {name: 198.51.100.1}
  spec: {parentRef: {group: example.com, resource: gateways, namespace: test, name: edge}}
