apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{name}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{name}}
rules:
  - apiGroups: [{{name}}.example.com]
    resources: [greetings]
    verbs: [get, watch]
  - apiGroups: [{{name}}.example.com]
    resources: [greetings/status]
    verbs: [patch]
  # Server-side apply needs `create` for new objects.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [watch, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{name}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{name}}}
subjects:
  - {kind: ServiceAccount, name: {{name}}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{name}}
  labels:
    app: {{name}}
spec:
  # The operator has no leader election, so only one Pod may run.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      app: {{name}}
  template:
    metadata:
      labels:
        app: {{name}}
    spec:
      serviceAccountName: {{name}}
      containers:
        - name: {{name}}
          image: {{name}}
          resources:
            requests: {cpu: 10m, memory: 16Mi}
            limits: {memory: {{memory}}}
