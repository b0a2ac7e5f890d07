# The API server by its host name, on a port that other hosts may share. TLS ends at the API server:
#   curl -k --resolve kubernetes.default.svc:7443:127.0.0.1 https://kubernetes.default.svc:7443/version
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: passthrough}
spec:
  gatewayClassName: dhow
  listeners:
    - {name: tls, port: 7443, protocol: TLS, tls: {mode: Passthrough}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata: {name: api}
spec:
  parentRefs: [{name: passthrough}]
  hostnames: [kubernetes.default.svc]
  rules:
    - backendRefs: [{name: kubernetes, port: 443}]
