# The identity of a Prometheus outside the cluster. docs/operate/monitoring.md shows how to get its token.
apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus, namespace: kube-system}
---
# The token is valid until this Secret is deleted.
apiVersion: v1
kind: Secret
metadata:
  name: prometheus
  namespace: kube-system
  annotations: {kubernetes.io/service-account.name: prometheus}
type: kubernetes.io/service-account-token
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prometheus}
rules:
  # Discovery.
  - apiGroups: [""]
    resources: [endpoints, nodes, pods, services]
    verbs: [list, watch]
  # The jobs `problems` and `apiserver`.
  - nonResourceURLs: [/metrics, /metrics/problems, /metrics/slis]
    verbs: [get]
  # The jobs `kubelet*`. This also allows reading the logs and core dumps of all Pods.
  - apiGroups: [""]
    resources: [nodes/proxy]
    verbs: [get]
  # The job `pods`. This allows GET requests to every port of every Pod: remove it if you remove that job.
  - apiGroups: [""]
    resources: [pods/proxy]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus}
subjects:
  - {kind: ServiceAccount, name: prometheus, namespace: kube-system}
