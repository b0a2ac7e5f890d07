apiVersion: certificates.k8s.io/v1
kind: PodCertificateRequest
metadata: {name: web, namespace: shop}
spec:
  signerName: example.com/mesh
  podName: web
  podUID: "1"
  serviceAccountName: default
  serviceAccountUID: "2"
  nodeName: n1
  nodeUID: "3"
  stubPKCS10Request: AAAA
---
{
  "apiVersion": "certificates.k8s.io/v1",
  "kind": "PodCertificateRequest",
  "metadata": {
    "name": "web",
    "namespace": "shop"
  },
  "spec": {
    "signerName": "example.com/mesh",
    "podName": "web",
    "podUID": "1",
    "serviceAccountName": "default",
    "serviceAccountUID": "2",
    "nodeName": "n1",
    "nodeUID": "3",
    "stubPKCS10Request": "AAAA",
    "maxExpirationSeconds": 86400
  }
}
