apiVersion: certificates.k8s.io/v1
kind: ClusterTrustBundle
metadata: {name: "example.com:mesh:2027"}
spec: {signerName: example.com/mesh, trustBundle: text that only admission reads}
---
{
  "apiVersion": "certificates.k8s.io/v1",
  "kind": "ClusterTrustBundle",
  "metadata": {
    "name": "example.com:mesh:2027"
  },
  "spec": {
    "signerName": "example.com/mesh",
    "trustBundle": "text that only admission reads"
  }
}
