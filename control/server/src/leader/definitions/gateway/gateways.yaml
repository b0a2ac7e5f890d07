# GatewayClass, Gateway and ListenerSet.

definitions:
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: gatewayclasses.gateway.networking.k8s.io
    annotations: {$ref: annotations}
  spec:
    group: gateway.networking.k8s.io
    names:
      kind: GatewayClass
      listKind: GatewayClassList
      plural: gatewayclasses
      singular: gatewayclass
      categories: [gateway-api]
      shortNames: [gc]
    scope: Cluster
    versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema: {$ref: GatewayClass}
      additionalPrinterColumns:
      - {name: Controller, type: string, jsonPath: .spec.controllerName}
      - {name: Accepted, type: string, jsonPath: '.status.conditions[?(@.type=="Accepted")].status'}
      - {$ref: age}
      subresources: {status: {}}
    - name: v1beta1
      served: true
      storage: false
      schema:
        openAPIV3Schema: {$ref: GatewayClass}
      additionalPrinterColumns:
      - {name: Controller, type: string, jsonPath: .spec.controllerName}
      - {name: Accepted, type: string, jsonPath: '.status.conditions[?(@.type=="Accepted")].status'}
      - {$ref: age}
      subresources: {status: {}}

- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: gateways.gateway.networking.k8s.io
    annotations: {$ref: annotations}
  spec:
    group: gateway.networking.k8s.io
    names:
      kind: Gateway
      listKind: GatewayList
      plural: gateways
      singular: gateway
      categories: [gateway-api]
      shortNames: [gtw]
    scope: Namespaced
    versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema: {$ref: Gateway}
      additionalPrinterColumns:
      - {name: Class, type: string, jsonPath: .spec.gatewayClassName}
      - {name: Address, type: string, jsonPath: '.status.addresses[*].value'}
      - {name: Programmed, type: string, jsonPath: '.status.conditions[?(@.type=="Programmed")].status'}
      - {$ref: age}
      subresources: {status: {}}
    - name: v1beta1
      served: true
      storage: false
      schema:
        openAPIV3Schema: {$ref: Gateway}
      additionalPrinterColumns:
      - {name: Class, type: string, jsonPath: .spec.gatewayClassName}
      - {name: Address, type: string, jsonPath: '.status.addresses[*].value'}
      - {name: Programmed, type: string, jsonPath: '.status.conditions[?(@.type=="Programmed")].status'}
      - {$ref: age}
      subresources: {status: {}}

- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: listenersets.gateway.networking.k8s.io
    annotations: {$ref: annotations}
  spec:
    group: gateway.networking.k8s.io
    names:
      kind: ListenerSet
      listKind: ListenerSetList
      plural: listenersets
      singular: listenerset
      categories: [gateway-api]
      shortNames: [lset]
    scope: Namespaced
    versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          $ref: root
          description: A ListenerSet adds listeners to a Gateway that allows it.
          properties:
            $ref: typeFields
            spec:
              type: object
              properties:
                parentRef:
                  type: object
                  properties: {$ref: gatewayFields}
                  required: [name]
                  description: The Gateway that gets the listeners.
                listeners: {$ref: listeners, description: Listeners in addition to those of the Gateway.}
              required: [parentRef, listeners]
              description: The desired state.
            status:
              type: object
              properties: {$ref: listenerStatusFields}
              default: {conditions: [{$ref: pendingAccepted}, {$ref: pendingProgrammed}]}
              description: The state that controllers report.
            metadata: {type: object}
          required: [spec]
      additionalPrinterColumns:
      - {name: Accepted, type: string, jsonPath: '.status.conditions[?(@.type=="Accepted")].status'}
      - {name: Programmed, type: string, jsonPath: '.status.conditions[?(@.type=="Programmed")].status'}
      - {$ref: age}
      subresources: {status: {}}

parts:
  namespaceSelector:
    type: object
    properties:
      matchLabels:
        type: object
        additionalProperties: {type: string}
        description: Labels that must have these values.
      matchExpressions:
        type: array
        items:
          type: object
          properties:
            key: {type: string, description: Key of the label.}
            operator: {type: string, description: 'In, NotIn, Exists or DoesNotExist.'}
            values: {type: array, items: {type: string}, description: Values for In and NotIn.}
          required: [key, operator]
        description: Requirements that must all hold.
    x-kubernetes-map-type: atomic
    description: Labels of the namespaces, if from is Selector.

  allowedRoutes:
    type: object
    properties:
      namespaces:
        type: object
        properties:
          from: {type: string, enum: [All, Selector, Same, None], default: Same, description: The set of namespaces.}
          selector: {$ref: namespaceSelector}
        default: {from: Same}
        description: Namespaces whose routes may attach.
      kinds:
        type: array
        items:
          type: object
          properties:
            group: {$ref: group, default: gateway.networking.k8s.io, description: API group.}
            kind: {$ref: kind, description: Kind.}
          required: [kind]
        maxItems: 8
        description: Kinds of routes; by default all that fit the protocol.
    default: {namespaces: {from: Same}}

  listenerTLS:
    type: object
    properties:
      mode:
        type: string
        enum: [Terminate, Passthrough]
        default: Terminate
        description: Whether the Gateway decrypts.
      certificateRefs:
        type: array
        items: {$ref: secretReference}
        maxItems: 64
        description: Secrets of type kubernetes.io/tls.
      options: {$ref: options, description: Settings for the controller.}
      # Earlier releases stored this field. Pruning it would open such a listener to clients without a certificate.
      frontendValidation:
        type: object
        x-kubernetes-preserve-unknown-fields: true
        x-kubernetes-validations:
        - rule: 'false'
          message: was removed in Gateway API 1.4; use spec.tls.frontend of the Gateway
        description: 'Removed: use spec.tls.frontend of the Gateway.'
    x-kubernetes-validations:
    - rule: >-
        self.mode != 'Terminate' || has(self.certificateRefs) && size(self.certificateRefs) > 0 || has(self.options) &&
        size(self.options) > 0
      message: mode Terminate needs certificateRefs or options
      fieldPath: .certificateRefs

  listeners:
    type: array
    items:
      type: object
      properties:
        name: {$ref: dnsName, description: 'Name, which routes can give as their sectionName.'}
        port: {$ref: port, description: Port number.}
        protocol:
          type: string
          minLength: 1
          maxLength: 255
          pattern: '^([a-zA-Z0-9]([-a-zA-Z0-9]*[a-zA-Z0-9])?|[a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*/[A-Za-z0-9]+)$'
          description: HTTP, HTTPS, TLS, TCP or UDP.
        hostname: {$ref: hostname, description: Host to serve; *. matches one or more labels. All hosts by default.}
        tls: {$ref: listenerTLS, description: 'TLS settings, for the protocols HTTPS and TLS.'}
        allowedRoutes: {$ref: allowedRoutes, description: Routes that may attach.}
      required: [name, port, protocol]
      x-kubernetes-validations:
      - rule: "!has(self.tls) || !(self.protocol in ['HTTP', 'TCP', 'UDP'])"
        message: must not be set for the protocols HTTP, TCP and UDP
        fieldPath: .tls
      - rule: has(self.tls) || self.protocol != 'TLS'
        message: must be set for the protocol TLS
        fieldPath: .tls
      - rule: "!has(self.tls) || self.protocol != 'HTTPS' || self.tls.mode == 'Terminate'"
        message: must be Terminate for the protocol HTTPS
        fieldPath: .tls.mode
      - rule: "!has(self.hostname) || !(self.protocol in ['TCP', 'UDP'])"
        message: must not be set for the protocols TCP and UDP
        fieldPath: .hostname
    x-kubernetes-list-type: map
    x-kubernetes-list-map-keys: [name]
    minItems: 1
    maxItems: 64
    x-kubernetes-validations:
    - rule: >-
        self.all(a, self.exists_one(b, a.port == b.port && a.protocol == b.protocol && (has(a.hostname) ?
        has(b.hostname) && a.hostname == b.hostname : !has(b.hostname))))
      message: listeners must differ in their port, protocol or hostname

  addresses:
    type: array
    items:
      type: object
      properties:
        type:
          type: string
          minLength: 1
          maxLength: 253
          pattern: "^(Hostname|IPAddress|NamedAddress|[a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*/[-A-Za-z0-9/._~%!$&'()*+,;=:]+)$"
          default: IPAddress
          description: IPAddress, Hostname, or a type with a domain prefix.
        value: {type: string, maxLength: 253, description: 'The address. Without it, the controller assigns one.'}
      x-kubernetes-validations:
      - rule: self.type != 'IPAddress' || !has(self.value) || isIP(self.value)
        message: must be an IP address
        fieldPath: .value
      - rule: >-
          self.type != 'Hostname' || !has(self.value) ||
          self.value.matches('^([*][.])?[a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*$')
        message: must be a DNS name in lower case
        fieldPath: .value
    maxItems: 16
    x-kubernetes-validations:
    - rule: >-
        self.all(a, !has(a.value) || !(a.type in ['IPAddress', 'Hostname']) || self.exists_one(b, a.type == b.type &&
        (has(a.value) ? has(b.value) && a.value == b.value : !has(b.value))))
      message: addresses must be unique

  keyRules:
  - rule: >-
      self.all(k,
      k.matches('^([a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*/)?([A-Za-z0-9][-A-Za-z0-9_.]{0,61})?[A-Za-z0-9]$')
      && size(k.split('/')[0]) < 253)
    message: each key must be a name of up to 63 characters, with an optional DNS prefix and slash

  infrastructure:
    type: object
    properties:
      labels:
        type: object
        additionalProperties: {type: string, maxLength: 63, pattern: '^(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?$'}
        maxProperties: 8
        x-kubernetes-validations: {$ref: keyRules}
        description: Labels for those objects.
      annotations:
        $ref: options
        x-kubernetes-validations: {$ref: keyRules}
        description: Annotations for those objects.
      parametersRef: {$ref: localReference, description: An object with settings for the controller.}

  clientTLS:
    type: object
    properties:
      validation:
        type: object
        properties:
          caCertificateRefs:
            type: array
            items: {$ref: reference}
            minItems: 1
            maxItems: 16
            description: ConfigMaps with trusted certificates in ca.crt.
          mode:
            type: string
            enum: [AllowValidOnly, AllowInsecureFallback]
            default: AllowValidOnly
            description: Whether a client needs a valid certificate.
        required: [caCertificateRefs]
        description: Verification of client certificates.

  gatewayTLS:
    type: object
    properties:
      frontend:
        type: object
        properties:
          default: {$ref: clientTLS, description: Settings for all HTTPS listeners.}
          perPort:
            type: array
            items:
              type: object
              properties:
                port: {$ref: port, description: Port number.}
                tls: {$ref: clientTLS, description: Its settings.}
              required: [port, tls]
            x-kubernetes-list-type: map
            x-kubernetes-list-map-keys: [port]
            maxItems: 64
            description: Settings that replace the default for one port.
        required: [default]
        description: Connections from clients.
      backend:
        type: object
        properties:
          clientCertificateRef: {$ref: secretReference, description: Certificate for backends.}
        description: Connections to backends.

  GatewayClass:
    $ref: root
    description: A GatewayClass names the controller that serves a set of Gateways.
    properties:
      $ref: typeFields
      spec:
        type: object
        properties:
          controllerName:
            type: string
            minLength: 1
            maxLength: 253
            pattern: "^[a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*/[-A-Za-z0-9/._~%!$&'()*+,;=:]+$"
            x-kubernetes-validations:
            - rule: self == oldSelf
              message: is immutable
            description: The controller that serves the Gateways of this class.
          description: {type: string, maxLength: 64, description: Free text.}
          parametersRef: {$ref: reference, description: An object with settings for the controller.}
        required: [controllerName]
        description: The desired state.
      status:
        type: object
        properties:
          conditions: {$ref: conditions, default: [{$ref: pendingAccepted}], description: State of the object.}
          supportedFeatures:
            type: array
            items:
              type: object
              properties:
                name: {type: string, description: Name of the feature.}
              required: [name]
            x-kubernetes-list-type: map
            x-kubernetes-list-map-keys: [name]
            description: Features of the controller.
        default: {conditions: [{$ref: pendingAccepted}]}
        description: The state that controllers report.
      metadata: {type: object}
    required: [spec]

  Gateway:
    $ref: root
    description: A Gateway accepts traffic on its listeners and passes it to the attached routes.
    properties:
      $ref: typeFields
      spec:
        type: object
        properties:
          gatewayClassName: {type: string, minLength: 1, maxLength: 253, description: Name of the GatewayClass.}
          listeners: {$ref: listeners, description: Ports and hosts on which the Gateway accepts traffic.}
          addresses: {$ref: addresses, description: 'Requested addresses. Without any, the controller assigns them.'}
          allowedListeners:
            type: object
            properties:
              namespaces:
                type: object
                properties:
                  from:
                    type: string
                    enum: [All, Selector, Same, None]
                    default: None
                    description: The set of namespaces.
                  selector: {$ref: namespaceSelector}
                default: {from: None}
                description: Namespaces whose ListenerSets may attach.
            description: ListenerSets that may add listeners; none by default.
          infrastructure: {$ref: infrastructure, description: Settings for the objects that implement the Gateway.}
          tls: {$ref: gatewayTLS, description: 'Client certificates, in both directions.'}
        required: [gatewayClassName, listeners]
        description: The desired state.
      status:
        type: object
        properties:
          $ref: listenerStatusFields
          addresses:
            type: array
            items:
              type: object
              properties:
                type: {type: string, default: IPAddress, description: Type.}
                value: {type: string, minLength: 1, maxLength: 253, description: The address.}
              required: [value]
            description: Addresses at which the Gateway is reachable.
          attachedListenerSets: {type: integer, format: int32, description: Number of accepted ListenerSets.}
        default: {conditions: [{$ref: pendingAccepted}, {$ref: pendingProgrammed}]}
        description: The state that controllers report.
      metadata: {type: object}
    required: [spec]
