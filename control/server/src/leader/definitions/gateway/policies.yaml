# ReferenceGrant and BackendTLSPolicy.

definitions:
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: referencegrants.gateway.networking.k8s.io
    annotations: {$ref: annotations}
  spec:
    group: gateway.networking.k8s.io
    names:
      kind: ReferenceGrant
      listKind: ReferenceGrantList
      plural: referencegrants
      singular: referencegrant
      categories: [gateway-api]
      shortNames: [refgrant]
    scope: Namespaced
    versions:
    - name: v1beta1
      served: true
      storage: true
      schema:
        openAPIV3Schema: {$ref: ReferenceGrant}
      additionalPrinterColumns: [{$ref: age}]
    - name: v1
      served: true
      storage: false
      schema:
        openAPIV3Schema: {$ref: ReferenceGrant}
      additionalPrinterColumns: [{$ref: age}]

- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: backendtlspolicies.gateway.networking.k8s.io
    annotations: {$ref: annotations}
    # Tools such as gwctl find policies by this label.
    labels: {gateway.networking.k8s.io/policy: Direct}
  spec:
    group: gateway.networking.k8s.io
    names:
      kind: BackendTLSPolicy
      listKind: BackendTLSPolicyList
      plural: backendtlspolicies
      singular: backendtlspolicy
      categories: [gateway-api]
      shortNames: [btlspolicy]
    scope: Namespaced
    versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          $ref: root
          description: A BackendTLSPolicy makes Gateways use TLS for a Service and verify its certificate.
          properties:
            $ref: typeFields
            spec:
              type: object
              properties:
                targetRefs:
                  type: array
                  items:
                    type: object
                    properties:
                      $ref: groupKindFields
                      name: {$ref: objectName}
                      sectionName: {$ref: dnsName, description: Name of one port of the Service.}
                    required: [group, kind, name]
                  minItems: 1
                  maxItems: 16
                  x-kubernetes-validations:
                  - rule: >-
                      self.all(a, self.exists_one(b, a.group == b.group && a.kind == b.kind && a.name == b.name &&
                      (!has(a.sectionName) || !has(b.sectionName) || a.sectionName == b.sectionName)))
                    message: references to the same target must each have a different sectionName
                  description: Services that Gateways connect to with TLS.
                validation: {$ref: backendValidation, description: Verification of the backends' certificates.}
                options: {$ref: options, description: Settings for the controller.}
              required: [targetRefs, validation]
              description: The desired state.
            status:
              type: object
              properties:
                ancestors:
                  type: array
                  items:
                    type: object
                    properties:
                      ancestorRef: {$ref: statusParent}
                      controllerName:
                        type: string
                        minLength: 1
                        maxLength: 253
                        description: The controller that wrote this entry.
                      conditions: {$ref: conditions, minItems: 1, description: State for this parent.}
                    required: [ancestorRef, controllerName, conditions]
                  description: State of the policy for each Gateway that uses it.
              required: [ancestors]
              description: The state that controllers report.
            metadata: {type: object}
          required: [spec]
      additionalPrinterColumns: [{$ref: age}]
      subresources: {status: {}}

parts:
  backendValidation:
    type: object
    properties:
      hostname: {$ref: dnsName, description: 'Server name to send, and to verify without subjectAltNames.'}
      caCertificateRefs:
        type: array
        items: {$ref: localReference}
        maxItems: 8
        description: ConfigMaps with trusted certificates in ca.crt.
      wellKnownCACertificates:
        type: string
        minLength: 1
        maxLength: 253
        pattern: '^(System|[a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*/([A-Za-z0-9][-A-Za-z0-9_.]{0,61})?[A-Za-z0-9])$'
        description: System trusts the certificates of the operating system.
      subjectAltNames:
        type: array
        items:
          type: object
          properties:
            type: {type: string, enum: [Hostname, URI], description: Type of the name.}
            hostname: {$ref: hostname, description: A DNS name.}
            uri:
              type: string
              minLength: 1
              maxLength: 253
              pattern: '^[^:/?#]+://'
              description: An absolute URI, such as a SPIFFE ID.
          required: [type]
          x-kubernetes-validations:
          - rule: has(self.hostname) == (self.type == 'Hostname')
            message: must be set if type is Hostname, and only then
            fieldPath: .hostname
          - rule: has(self.uri) == (self.type == 'URI')
            message: must be set if type is URI, and only then
            fieldPath: .uri
        maxItems: 5
        description: Names of which the certificate must have one.
    required: [hostname]
    x-kubernetes-validations:
    - rule: has(self.wellKnownCACertificates) != (has(self.caCertificateRefs) && size(self.caCertificateRefs) > 0)
      message: exactly one of caCertificateRefs and wellKnownCACertificates must be set

  ReferenceGrant:
    $ref: root
    description: A ReferenceGrant lets objects in other namespaces refer to objects in its own.
    properties:
      $ref: typeFields
      spec:
        type: object
        properties:
          from:
            type: array
            items:
              type: object
              properties:
                $ref: groupKindFields
                namespace: {$ref: namespace, description: Namespace of the referring objects.}
              required: [group, kind, namespace]
            minItems: 1
            maxItems: 16
            description: Objects that may refer to this namespace.
          to:
            type: array
            items:
              type: object
              properties:
                $ref: groupKindFields
                name:
                  type: string
                  minLength: 1
                  maxLength: 253
                  description: Name of one object; all of the kind by default.
              required: [group, kind]
            minItems: 1
            maxItems: 16
            description: Objects in this namespace that they may refer to.
        required: [from, to]
        description: The desired state.
      metadata: {type: object}
    required: [spec]
