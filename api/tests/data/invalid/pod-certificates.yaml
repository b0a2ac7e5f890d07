apiVersion: v1
kind: Pod
metadata: {name: web, namespace: shop}
spec:
  containers: [{name: web, image: web}]
  volumes:
  - name: tls
    projected:
      sources:
      - podCertificate: {signerName: example.com/mesh, keyType: DSA, maxExpirationSeconds: 3599}
      - podCertificate: {signerName: mesh, keyType: ED25519, keyPath: tls.pem, certificateChainPath: tls.pem}
      - clusterTrustBundle: {path: ../ca.pem}
      - clusterTrustBundle: {path: ca.pem, name: roots, labelSelector: {}}
---
spec.volumes[0].projected.sources[0].podCertificate.maxExpirationSeconds: Invalid value: 3599: if provided, maxExpirationSeconds must be >= 3600
spec.volumes[0].projected.sources[0].podCertificate.keyType: Unsupported value: "DSA": supported values: "RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"
spec.volumes[0].projected.sources[0].podCertificate: Required value: specify at least one of credentialBundlePath, keyPath, and certificateChainPath
spec.volumes[0].projected.sources[1].podCertificate.signerName: Invalid value: "mesh": must be a fully qualified domain and path of the form 'example.com/signer-name'
spec.volumes[0].projected.sources[1].podCertificate: Invalid value: "tls.pem": conflicting duplicate paths
spec.volumes[0].projected.sources[2].clusterTrustBundle.path: Invalid value: "../ca.pem": must not contain '..'
spec.volumes[0].projected.sources[2].clusterTrustBundle: Required value: either name or signerName must be specified
spec.volumes[0].projected.sources[3].clusterTrustBundle.labelSelector: Forbidden: must be unset if name is specified
