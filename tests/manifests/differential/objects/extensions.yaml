# The webhooks and policies match a resource that does not exist, so they are never called.
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: widgets.example.com}
  spec:
    group: example.com
    scope: Namespaced
    names: {plural: widgets, singular: widget, kind: Widget, shortNames: [wd], categories: [parts]}
    conversion: {strategy: None}
    versions:
      - name: v1
        served: true
        storage: true
        subresources: {scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}}
        additionalPrinterColumns: [{name: Size, type: integer, jsonPath: .spec.size}]
        schema:
          openAPIV3Schema:
            type: object
            properties:
              spec:
                type: object
                required: [size]
                x-kubernetes-validations: [{rule: self.size < 10, message: too large}]
                properties:
                  size: {type: integer, minimum: 1, default: 1}
                  color: {type: string, pattern: "^[a-z]+$", maxLength: 20}
                  tags: {type: array, x-kubernetes-list-type: set, items: {type: string}}
- apiVersion: apiregistration.k8s.io/v1
  kind: APIService
  metadata: {name: v1.metrics.example.com}
  spec:
    group: metrics.example.com
    version: v1
    groupPriorityMinimum: 100
    versionPriority: 10
    insecureSkipTLSVerify: true
    service: {name: absent, namespace: test, port: 443}
- apiVersion: admissionregistration.k8s.io/v1
  kind: MutatingWebhookConfiguration
  metadata: {name: inject}
  webhooks:
    - name: inject.example.com
      admissionReviewVersions: [v1]
      sideEffects: None
      failurePolicy: Ignore
      matchPolicy: Exact
      reinvocationPolicy: IfNeeded
      timeoutSeconds: 5
      clientConfig: {service: {name: absent, namespace: test, path: /inject, port: 8443}}
      objectSelector: {matchLabels: {inject: "true"}}
      rules:
        - {apiGroups: [example.com], apiVersions: [v1], resources: [gadgets], operations: [CREATE], scope: Namespaced}
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingWebhookConfiguration
  metadata: {name: check}
  webhooks:
    - name: check.example.com
      admissionReviewVersions: [v1]
      sideEffects: NoneOnDryRun
      clientConfig: {url: "https://localhost/check"}
      matchConditions: [{name: named, expression: has(object.metadata.name)}]
      rules: [{apiGroups: [example.com], apiVersions: ["*"], resources: [gadgets], operations: ["*"]}]
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingAdmissionPolicy
  metadata: {name: small}
  spec:
    failurePolicy: Fail
    paramKind: {apiVersion: v1, kind: ConfigMap}
    matchConstraints:
      resourceRules: [{apiGroups: [example.com], apiVersions: [v1], resources: [gadgets], operations: [UPDATE]}]
    variables: [{name: count, expression: object.spec.count}]
    validations: [{expression: variables.count < 5, message: too many, reason: Invalid}]
    auditAnnotations: [{key: count, valueExpression: string(object.spec.count)}]
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingAdmissionPolicyBinding
  metadata: {name: small}
  spec:
    policyName: small
    validationActions: [Deny]
    paramRef: {name: settings, namespace: test, parameterNotFoundAction: Deny}
    matchResources: {namespaceSelector: {matchLabels: {team: a}}}
