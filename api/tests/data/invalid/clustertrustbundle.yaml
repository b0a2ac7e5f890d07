apiVersion: certificates.k8s.io/v1
kind: ClusterTrustBundle
metadata: {name: "example.org:mesh:2027"}
spec: {signerName: example.com/mesh, trustBundle: text}
---
metadata.name: Invalid value: "example.org:mesh:2027": ClusterTrustBundle for signerName example.com/mesh must be named with prefix example.com:mesh:
