# `echo-tcp` on port 7007 of all nodes:
#   echo ahoy | nc -N 127.0.0.1 7007
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: echo}
spec:
  gatewayClassName: dhow
  listeners:
    - {name: echo, port: 7007, protocol: TCP}
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata: {name: echo}
spec:
  parentRefs: [{name: echo}]
  rules:
    - backendRefs: [{name: echo-tcp, port: 7000}]
