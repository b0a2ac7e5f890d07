# The five kinds of routes.

definitions:
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: httproutes.gateway.networking.k8s.io
    annotations: {$ref: annotations}
  spec:
    group: gateway.networking.k8s.io
    names:
      kind: HTTPRoute
      listKind: HTTPRouteList
      plural: httproutes
      singular: httproute
      categories: [gateway-api]
    scope: Namespaced
    versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema: {$ref: HTTPRoute}
      additionalPrinterColumns: [{name: Hostnames, type: string, jsonPath: .spec.hostnames}, {$ref: age}]
      subresources: {status: {}}
    - name: v1beta1
      served: true
      storage: false
      schema:
        openAPIV3Schema: {$ref: HTTPRoute}
      additionalPrinterColumns: [{name: Hostnames, type: string, jsonPath: .spec.hostnames}, {$ref: age}]
      subresources: {status: {}}

- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: grpcroutes.gateway.networking.k8s.io
    annotations: {$ref: annotations}
  spec:
    group: gateway.networking.k8s.io
    names:
      kind: GRPCRoute
      listKind: GRPCRouteList
      plural: grpcroutes
      singular: grpcroute
      categories: [gateway-api]
    scope: Namespaced
    versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          $ref: root
          description: A GRPCRoute sends gRPC calls to backends by their host, service, method and metadata.
          properties:
            $ref: typeFields
            spec:
              type: object
              properties:
                parentRefs: {$ref: parentRefs}
                hostnames: {$ref: hostnames}
                rules:
                  type: array
                  items: {$ref: grpcRule}
                  maxItems: 16
                  x-kubernetes-validations: [{$ref: uniqueRuleNames}, {$ref: matchLimit}]
                  description: Rules that select requests and send them to backends.
              description: The desired state.
            status: {$ref: routeStatus}
            metadata: {type: object}
          required: [spec]
      additionalPrinterColumns: [{name: Hostnames, type: string, jsonPath: .spec.hostnames}, {$ref: age}]
      subresources: {status: {}}

- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: tlsroutes.gateway.networking.k8s.io
    annotations: {$ref: annotations}
  spec:
    group: gateway.networking.k8s.io
    names: {kind: TLSRoute, listKind: TLSRouteList, plural: tlsroutes, singular: tlsroute, categories: [gateway-api]}
    scope: Namespaced
    versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema: {$ref: TLSRoute}
      additionalPrinterColumns: [{$ref: age}]
      subresources: {status: {}}
    - name: v1alpha3
      served: true
      storage: false
      schema:
        openAPIV3Schema: {$ref: TLSRoute}
      additionalPrinterColumns: [{$ref: age}]
      deprecated: true
      subresources: {status: {}}
    - name: v1alpha2
      served: true
      storage: false
      schema:
        openAPIV3Schema:
          $ref: root
          description: A TLSRoute sends TLS connections to backends by their server name.
          properties:
            $ref: typeFields
            spec:
              type: object
              properties:
                $ref: streamFieldsV1alpha2
                hostnames:
                  type: array
                  items: {$ref: hostname}
                  maxItems: 1024
                  description: Hosts to serve; *. matches one or more labels. By default those of the listener.
              required: [rules]
              description: The desired state.
            status: {$ref: routeStatus}
            metadata: {type: object}
          required: [spec]
      additionalPrinterColumns: [{$ref: age}]
      deprecated: true
      subresources: {status: {}}

- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: tcproutes.gateway.networking.k8s.io
    annotations: {$ref: annotations}
  spec:
    group: gateway.networking.k8s.io
    names: {kind: TCPRoute, listKind: TCPRouteList, plural: tcproutes, singular: tcproute, categories: [gateway-api]}
    scope: Namespaced
    versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          $ref: root
          description: A TCPRoute sends the connections of a listener to backends.
          properties:
            $ref: typeFields
            spec: {$ref: streamSpec}
            status: {$ref: routeStatus}
            metadata: {type: object}
          required: [spec]
      additionalPrinterColumns: [{$ref: age}]
      subresources: {status: {}}
    - name: v1alpha2
      served: true
      storage: false
      schema:
        openAPIV3Schema:
          $ref: root
          description: A TCPRoute sends the connections of a listener to backends.
          properties:
            $ref: typeFields
            spec: {$ref: streamSpecV1alpha2}
            status: {$ref: routeStatus}
            metadata: {type: object}
          required: [spec]
      additionalPrinterColumns: [{$ref: age}]
      deprecated: true
      subresources: {status: {}}

- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: udproutes.gateway.networking.k8s.io
    annotations: {$ref: annotations}
  spec:
    group: gateway.networking.k8s.io
    names: {kind: UDPRoute, listKind: UDPRouteList, plural: udproutes, singular: udproute, categories: [gateway-api]}
    scope: Namespaced
    versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          $ref: root
          description: A UDPRoute sends the datagrams of a listener to backends.
          properties:
            $ref: typeFields
            spec: {$ref: streamSpec}
            status: {$ref: routeStatus}
            metadata: {type: object}
          required: [spec]
      additionalPrinterColumns: [{$ref: age}]
      subresources: {status: {}}
    - name: v1alpha2
      served: true
      storage: false
      schema:
        openAPIV3Schema:
          $ref: root
          description: A UDPRoute sends the datagrams of a listener to backends.
          properties:
            $ref: typeFields
            spec: {$ref: streamSpecV1alpha2}
            status: {$ref: routeStatus}
            metadata: {type: object}
          required: [spec]
      additionalPrinterColumns: [{$ref: age}]
      deprecated: true
      subresources: {status: {}}

parts:
  parentRefs:
    type: array
    items:
      type: object
      properties:
        $ref: gatewayFields
        sectionName: {$ref: dnsName, description: 'Name of one listener, or of one port of a Service.'}
        port: {$ref: port, description: 'Selects the listeners, or the port of a Service, with this number.'}
      required: [name]
    maxItems: 32
    x-kubernetes-validations:
    - rule: >-
        self.all(a, self.exists_one(b, a.group == b.group && a.kind == b.kind && a.name == b.name &&
        (has(a.__namespace__) ? has(b.__namespace__) && a.__namespace__ == b.__namespace__ : !has(b.__namespace__)) &&
        !((has(a.sectionName) == has(b.sectionName)) && (has(a.sectionName) && a.sectionName != b.sectionName ||
        has(a.port) && has(b.port) && a.port != b.port))))
      message: references to the same parent must each have a different sectionName or port
    description: Gateways, ListenerSets or Services that the route attaches to.

  hostnames:
    type: array
    items: {$ref: hostname}
    maxItems: 16
    description: Hosts to serve; *. matches one or more labels. By default those of the listener.

  weight:
    type: integer
    format: int32
    minimum: 0
    maximum: 1000000
    default: 1
    description: Share of the traffic, relative to the other backends.

  requestBackends:
    type: array
    items:
      type: object
      properties:
        $ref: backendFields
        weight: {$ref: weight}
        filters: {$ref: filters, description: Filters for the requests to this backend.}
      required: [name]
      x-kubernetes-validations: {$ref: backendRules}
    maxItems: 16
    description: Receivers of the requests.

  # In addition to the Gateway API's format, Dhow accepts fractions such as 1.5s.
  duration: {type: string, pattern: '^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$'}

  timeouts:
    type: object
    properties:
      request: {$ref: duration, description: 'Limit for the whole request, such as 30s.'}
      backendRequest: {$ref: duration, description: Limit for each attempt.}
    x-kubernetes-validations:
    - rule: >-
        !has(self.request) || !has(self.backendRequest) || duration(self.request) == duration('0s') ||
        duration(self.backendRequest) <= duration(self.request)
      message: must not be longer than request
      fieldPath: .backendRequest
    description: Time limits; 0s disables one.

  retry:
    type: object
    properties:
      codes:
        type: array
        items: {type: integer, minimum: 400, maximum: 599}
        x-kubernetes-list-type: set
        description: Statuses that cause a retry.
      attempts: {type: integer, minimum: 1, description: Maximum number of retries.}
      backoff: {$ref: duration, description: Minimum delay between attempts.}
    description: Repeats requests that fail.

  sessionPersistence:
    type: object
    properties:
      type: {type: string, enum: [Cookie, Header], default: Cookie, description: Carrier of the session.}
      sessionName: {type: string, maxLength: 128, description: Name of the cookie or the header.}
      absoluteTimeout: {$ref: duration, description: Maximum duration of a session.}
      cookieConfig:
        type: object
        properties:
          lifetimeType:
            type: string
            enum: [Permanent, Session]
            default: Session
            description: Whether the cookie outlasts the browser's session.
        description: Settings of the cookie.
    x-kubernetes-validations:
    - rule: self.type == 'Cookie' || !has(self.cookieConfig)
      message: requires the type Cookie
      fieldPath: .cookieConfig
    - rule: has(self.absoluteTimeout) || !has(self.cookieConfig) || self.cookieConfig.lifetimeType == 'Session'
      message: must be set for a Permanent cookie
      fieldPath: .absoluteTimeout
    description: Sends the requests of a session to the same endpoint.

  comparison: {type: string, enum: [Exact, RegularExpression], default: Exact, description: Comparison.}

  httpMatch:
    type: object
    properties:
      path:
        type: object
        properties:
          type:
            type: string
            enum: [Exact, PathPrefix, RegularExpression]
            default: PathPrefix
            description: Comparison.
          value: {type: string, maxLength: 1024, default: /, description: A prefix matches whole segments.}
        x-kubernetes-validations:
        - rule: self.type == 'RegularExpression' || self.value.startsWith('/')
          message: must start with /
          fieldPath: .value
        - rule: >-
            self.type == 'RegularExpression' || self.value.matches("^([-A-Za-z0-9/._~!$&'()*+,;=:@]|%[0-9a-fA-F]{2})+$")
          message: must contain only characters that are valid in a URL's path; percent-encode the others
          fieldPath: .value
        - rule: self.type == 'RegularExpression' || !self.value.matches('//|%2[fF]|/[.][.]?(/|$)')
          message: must not contain //, %2F or the segments . and ..
          fieldPath: .value
        default: {type: PathPrefix, value: /}
        description: Condition on the path.
      method:
        type: string
        enum: [GET, HEAD, POST, PUT, DELETE, CONNECT, OPTIONS, TRACE, PATCH]
        description: Required method.
      headers:
        type: array
        items:
          type: object
          properties:
            name: {$ref: token, description: Name.}
            value: {$ref: headerValue, description: Value or pattern.}
            type: {$ref: comparison}
          required: [name, value]
        x-kubernetes-list-type: map
        x-kubernetes-list-map-keys: [name]
        maxItems: 16
        description: Conditions on headers, which must all hold.
      queryParams:
        type: array
        items:
          type: object
          properties:
            name: {$ref: token, description: Name.}
            value: {type: string, minLength: 1, maxLength: 1024, description: Value or pattern.}
            type: {$ref: comparison}
          required: [name, value]
        x-kubernetes-list-type: map
        x-kubernetes-list-map-keys: [name]
        maxItems: 16
        description: Conditions on query parameters, which must all hold.

  grpcMatch:
    type: object
    properties:
      method:
        type: object
        properties:
          type: {$ref: comparison}
          service: {type: string, maxLength: 1024, description: 'Service, with its package; any by default.'}
          method: {type: string, maxLength: 1024, description: Method; any by default.}
        x-kubernetes-validations:
        - rule: has(self.service) || has(self.method)
          message: service or method must be set
        - rule: >-
            self.type != 'Exact' || !has(self.service) ||
            self.service.matches('^[.]?[A-Za-z_][A-Za-z_0-9]*([.][A-Za-z_][A-Za-z_0-9]*)*$')
          message: must be identifiers and dots
          fieldPath: .service
        - rule: self.type != 'Exact' || !has(self.method) || self.method.matches('^[A-Za-z_][A-Za-z_0-9]*$')
          message: must be an identifier
          fieldPath: .method
        description: Condition on the service and the method.
      headers:
        type: array
        items:
          type: object
          properties:
            name: {$ref: token, description: Name.}
            value: {type: string, minLength: 1, maxLength: 4096, description: Value or pattern.}
            type: {$ref: comparison}
          required: [name, value]
        x-kubernetes-list-type: map
        x-kubernetes-list-map-keys: [name]
        maxItems: 16
        description: Conditions on metadata, which must all hold.

  redirectWithoutBackends:
    rule: >-
      !has(self.backendRefs) || size(self.backendRefs) == 0 || !has(self.filters) || !self.filters.exists(f,
      has(f.requestRedirect))
    message: must be empty if the rule has a RequestRedirect filter
    fieldPath: .backendRefs

  uniqueRuleNames:
    rule: self.all(a, !has(a.name) || self.exists_one(b, has(b.name) && b.name == a.name))
    message: the names of rules must be unique

  matchLimit:
    rule: 'self.map(r, has(r.matches) ? size(r.matches) : 0).sum() <= 128'
    message: all rules together may have at most 128 matches

  httpRule:
    type: object
    properties:
      name: {$ref: dnsName, description: Name of the rule.}
      matches:
        type: array
        items: {$ref: httpMatch}
        default: [{path: {type: PathPrefix, value: /}}]
        maxItems: 64
        description: The rule applies to a request that meets any of these.
      filters: {$ref: filters, description: Filters for all requests of the rule.}
      backendRefs: {$ref: requestBackends}
      timeouts: {$ref: timeouts}
      retry: {$ref: retry}
      sessionPersistence: {$ref: sessionPersistence}
    x-kubernetes-validations:
    - {$ref: redirectWithoutBackends}
    - rule: >-
        size(self.matches) == 1 && self.matches[0].path.type == 'PathPrefix' || !(has(self.filters) &&
        self.filters.exists(f, has(f.urlRewrite) && has(f.urlRewrite.path) && has(f.urlRewrite.path.replacePrefixMatch)
        || has(f.requestRedirect) && has(f.requestRedirect.path) && has(f.requestRedirect.path.replacePrefixMatch)) ||
        has(self.backendRefs) && self.backendRefs.exists(b, has(b.filters) && b.filters.exists(f, has(f.urlRewrite) &&
        has(f.urlRewrite.path) && has(f.urlRewrite.path.replacePrefixMatch) || has(f.requestRedirect) &&
        has(f.requestRedirect.path) && has(f.requestRedirect.path.replacePrefixMatch))))
      message: must be exactly one match of type PathPrefix if a filter uses replacePrefixMatch
      fieldPath: .matches

  grpcRule:
    type: object
    properties:
      name: {$ref: dnsName, description: Name of the rule.}
      matches:
        type: array
        items: {$ref: grpcMatch}
        maxItems: 64
        description: The rule applies to a request that meets any of these.
      filters: {$ref: filters, description: Filters for all requests of the rule.}
      backendRefs: {$ref: requestBackends}
      timeouts: {$ref: timeouts}
      retry: {$ref: retry}
      sessionPersistence: {$ref: sessionPersistence}
    x-kubernetes-validations: [{$ref: redirectWithoutBackends}]

  streamRule:
    type: object
    properties:
      name: {$ref: dnsName, description: Name of the rule.}
      backendRefs:
        type: array
        items:
          type: object
          properties:
            $ref: backendFields
            weight: {$ref: weight}
          required: [name]
          x-kubernetes-validations: {$ref: backendRules}
        minItems: 1
        maxItems: 16
        description: Receivers of the traffic.
    required: [backendRefs]

  streamFields:
    parentRefs: {$ref: parentRefs}
    rules:
      type: array
      items: {$ref: streamRule}
      minItems: 1
      maxItems: 1
      description: The one rule, which names the backends.

  streamSpec:
    type: object
    properties: {$ref: streamFields}
    required: [rules]
    description: The desired state.

  streamFieldsV1alpha2:
    parentRefs: {$ref: parentRefs}
    rules:
      type: array
      items: {$ref: streamRule}
      maxItems: 16
      x-kubernetes-validations: [{$ref: uniqueRuleNames}]
      minItems: 1
      description: Rules that name the backends.

  streamSpecV1alpha2:
    type: object
    properties: {$ref: streamFieldsV1alpha2}
    required: [rules]
    description: The desired state.

  HTTPRoute:
    $ref: root
    description: An HTTPRoute sends HTTP requests to backends by their host, path, headers and query.
    properties:
      $ref: typeFields
      spec:
        type: object
        properties:
          parentRefs: {$ref: parentRefs}
          hostnames: {$ref: hostnames}
          rules:
            type: array
            items: {$ref: httpRule}
            maxItems: 16
            x-kubernetes-validations: [{$ref: uniqueRuleNames}, {$ref: matchLimit}]
            minItems: 1
            default: [{matches: [{path: {type: PathPrefix, value: /}}]}]
            description: Rules that select requests and send them to backends.
        description: The desired state.
      status: {$ref: routeStatus}
      metadata: {type: object}
    required: [spec]

  TLSRoute:
    $ref: root
    description: A TLSRoute sends TLS connections to backends by their server name.
    properties:
      $ref: typeFields
      spec:
        type: object
        properties:
          $ref: streamFields
          hostnames:
            type: array
            items:
              $ref: hostname
              x-kubernetes-validations:
              - rule: '!isIP(self)'
                message: must not be an IP address
            minItems: 1
            maxItems: 1024
            description: Server names to serve.
        required: [rules, hostnames]
        description: The desired state.
      status: {$ref: routeStatus}
      metadata: {type: object}
    required: [spec]
