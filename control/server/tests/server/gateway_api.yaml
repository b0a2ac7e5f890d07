# Specs of the Gateway API. `refused` is a part of the error; otherwise the spec is valid, and `stored` is its result.

# Defaults.
- kind: HTTPRoute
  spec: {parentRefs: [{name: web}]}
  stored:
    parentRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: web}]
    rules: [{matches: [{path: {type: PathPrefix, value: /}}]}]
- kind: v1alpha2/TCPRoute
  spec: {rules: [{backendRefs: [&a {name: a, port: 80}]}]}
  stored: {rules: [{backendRefs: [{group: "", kind: Service, name: a, port: 80, weight: 1}]}]}
- kind: ListenerSet
  spec: {parentRef: {name: web}, listeners: [&https {name: a, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: a}]}}]}
  stored:
    parentRef: {group: gateway.networking.k8s.io, kind: Gateway, name: web}
    listeners:
    - name: a
      port: 443
      protocol: HTTPS
      tls: {mode: Terminate, certificateRefs: [{group: "", kind: Secret, name: a}]}
      allowedRoutes: {namespaces: {from: Same}}

# Forms that earlier releases served.
- {kind: v1beta1/HTTPRoute, spec: {rules: [{timeouts: {request: 1.5s}}]}}
- {kind: GRPCRoute, spec: {rules: [{filters: [{type: CORS, cors: {}}], timeouts: {request: 0s, backendRequest: 1s}}]}}
- {kind: v1alpha2/TLSRoute, spec: {rules: [{backendRefs: [*a]}, {backendRefs: [*a]}]}}
- {kind: v1beta1/ReferenceGrant, spec: {from: [{group: "", kind: A, namespace: a}], to: [{group: "", kind: B}]}}

# Parents.
- {kind: HTTPRoute, spec: {parentRefs: [{name: a, port: 80}, {name: a, port: 81}, {name: a, namespace: b}]}}
- {kind: HTTPRoute, spec: {parentRefs: [{name: a, sectionName: b, port: 80}, {name: a, sectionName: c}]}}
- {kind: HTTPRoute, spec: {parentRefs: [{name: a}, {name: a}]}, refused: "spec.parentRefs: "}
- {kind: HTTPRoute, spec: {parentRefs: [{name: a}, {name: a, sectionName: b}]}, refused: "spec.parentRefs: "}

# Rules and matches.
- {kind: HTTPRoute, spec: {rules: [{match: []}]}, refused: 'unknown field "spec.rules[0].match"'}
- {kind: HTTPRoute, spec: {rules: [{name: a}, {name: a}]}, refused: "spec.rules: "}
- {kind: HTTPRoute, spec: {rules: [{backendRefs: [{name: a}]}]}, refused: "spec.rules[0].backendRefs[0].port: "}
- {kind: HTTPRoute, spec: {rules: [{timeouts: {request: "30"}}]}, refused: "spec.rules[0].timeouts.request: "}
- {kind: HTTPRoute, spec: {rules: [{timeouts: {request: 1s, backendRequest: 2s}}]}, refused: "timeouts.backendRequest: "}
- {kind: HTTPRoute, spec: {rules: [{sessionPersistence: {type: Header, cookieConfig: {}}}]}, refused: ".cookieConfig: "}
- {kind: HTTPRoute, spec: {rules: [{sessionPersistence: {cookieConfig: {lifetimeType: Permanent}}}]}, refused: ".absoluteTimeout: "}
- {kind: HTTPRoute, spec: {rules: [{matches: [{path: {value: /caf%C3%A9/..a}}, {path: {type: RegularExpression, value: "a//[b]"}}]}]}}
- {kind: HTTPRoute, spec: {rules: [{matches: [{path: {value: api}}]}]}, refused: "spec.rules[0].matches[0].path.value: "}
- {kind: HTTPRoute, spec: {rules: [{matches: [{path: {value: /a b}}]}]}, refused: "path.value: "}
- {kind: HTTPRoute, spec: {rules: [{matches: [{path: {value: /a/..}}]}]}, refused: "path.value: "}
- {kind: GRPCRoute, spec: {rules: [{matches: [{method: {}}]}]}, refused: "matches[0].method: "}
- {kind: GRPCRoute, spec: {rules: [{matches: [{method: {service: a/b}}]}]}, refused: "method.service: "}
- {kind: GRPCRoute, spec: {rules: [{matches: [{method: {service: a.B, method: a.b}}]}]}, refused: "method.method: "}
- {kind: TLSRoute, spec: {hostnames: [192.0.2.1], rules: [{backendRefs: [*a]}]}, refused: "spec.hostnames[0]: "}
- {kind: UDPRoute, spec: {rules: [{backendRefs: [*a]}, {backendRefs: [*a]}]}, refused: "spec.rules: Too many"}

# Filters.
- {kind: HTTPRoute, spec: {rules: [{filters: [{type: RequestRedirect}]}]}, refused: "spec.rules[0].filters[0].requestRedirect: "}
- {kind: HTTPRoute, spec: {rules: [{filters: [{type: CORS, cors: {}, urlRewrite: {}}]}]}, refused: "filters[0].urlRewrite: "}
- {kind: HTTPRoute, spec: {rules: [{filters: [&cors {type: CORS, cors: {}}, *cors]}]}, refused: "spec.rules[0].filters: "}
- {kind: HTTPRoute, spec: {rules: [{filters: [{type: CORS, cors: {allowMethods: ["*", GET]}}]}]}, refused: "cors.allowMethods: "}
- kind: HTTPRoute
  spec: {rules: [{filters: [{type: RequestRedirect, requestRedirect: {statusCode: 200}}]}]}
  refused: "requestRedirect.statusCode: "
- kind: HTTPRoute
  spec: {rules: [{filters: [&redirect {type: RequestRedirect, requestRedirect: {}}], backendRefs: [*a]}]}
  refused: "spec.rules[0].backendRefs: "
- kind: HTTPRoute
  spec: {rules: [{filters: [&rewrite {type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /}}}]}]}
- {kind: HTTPRoute, spec: {rules: [{filters: [*rewrite, *redirect]}]}, refused: "spec.rules[0].filters: "}
- {kind: HTTPRoute, spec: {rules: [{filters: [*rewrite], matches: [{path: {type: Exact}}]}]}, refused: "spec.rules[0].matches: "}
- kind: HTTPRoute
  spec: {rules: [{backendRefs: [{name: a, port: 80, filters: [*rewrite]}], matches: [{}, {}]}]}
  refused: "spec.rules[0].matches: "
- kind: HTTPRoute
  spec: {rules: [{filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: a, value: "b\nc"}]}}]}]}
  refused: "set[0].value: "
- kind: HTTPRoute
  spec: {rules: [{filters: [{type: RequestMirror, requestMirror: {backendRef: *a, fraction: {numerator: 101}}}]}]}
  refused: "fraction.numerator: "
- kind: HTTPRoute
  spec: {rules: [{filters: [{type: ExternalAuth, externalAuth: {backendRef: *a, protocol: HTTP}}]}]}
  refused: "externalAuth.http: "

# Gateways.
- kind: Gateway
  spec: {gatewayClassName: a, listeners: [*https], addresses: [{value: "::1"}, {}, {}, {type: Hostname, value: a.test}]}
- {kind: Gateway, spec: {gatewayClassName: a, listeners: [*https], addresses: [{value: a.test}]}, refused: "addresses[0].value: "}
- {kind: Gateway, spec: {gatewayClassName: a, listeners: [*https], addresses: [&ip {value: "::1"}, *ip]}, refused: "spec.addresses: "}
- {kind: Gateway, spec: {gatewayClassName: a, listeners: [*https], infrastructure: {labels: {"a b": c}}}, refused: ".labels: "}
- {kind: Gateway, spec: {gatewayClassName: a, listeners: [*https, {name: b, port: 443, protocol: HTTPS}]}, refused: "spec.listeners: "}
- {kind: Gateway, spec: {gatewayClassName: a, listeners: [{name: a, port: 1, protocol: TLS}]}, refused: "listeners[0].tls: "}
- {kind: Gateway, spec: {gatewayClassName: a, listeners: [{name: a, port: 1, protocol: TLS, tls: {}}]}, refused: "tls.certificateRefs: "}
- {kind: Gateway, spec: {gatewayClassName: a, listeners: [{name: a, port: 1, protocol: UDP, hostname: a}]}, refused: "[0].hostname: "}
- kind: Gateway
  spec: {gatewayClassName: a, listeners: [{name: a, port: 1, protocol: HTTPS, tls: {mode: Passthrough}}]}
  refused: "listeners[0].tls.mode: "
- kind: Gateway
  spec: {gatewayClassName: a, listeners: [{name: a, port: 1, protocol: HTTPS, tls: {options: {a: b}, frontendValidation: {}}}]}
  refused: "use spec.tls.frontend"

# Policies.
- kind: BackendTLSPolicy
  spec: {targetRefs: [&all {group: "", kind: Service, name: a}], validation: &system {hostname: a, wellKnownCACertificates: System}}
- {kind: BackendTLSPolicy, spec: {targetRefs: [*all], validation: {hostname: a}}, refused: "spec.validation: "}
- kind: BackendTLSPolicy
  spec: {targetRefs: [*all, {group: "", kind: Service, name: a, sectionName: b}], validation: *system}
  refused: "spec.targetRefs: "
