apiVersion: certificates.k8s.io/v1
kind: PodCertificateRequest
metadata: {name: web, namespace: shop}
spec: {signerName: kubernetes.io/mesh, maxExpirationSeconds: 86401, unverifiedUserAnnotations: {path: /}, podName: web}
---
spec.unverifiedUserAnnotations: Invalid value: "path": must be a domain-prefixed key (such as "acme.io/foo")
spec.maxExpirationSeconds: Invalid value: 86401: if provided, maxExpirationSeconds must be <= 86400
spec.podUID: Required value
spec.serviceAccountName: Required value
spec.serviceAccountUID: Required value
spec.nodeName: Required value
spec.nodeUID: Required value
