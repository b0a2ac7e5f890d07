# A second application: a strictly isolated namespace with its own editor, an Ingress with two broken backends, a handler
# that can trap, a long log, and hostile text wherever the API accepts it.
apiVersion: v1
kind: Namespace
metadata: { name: yard, labels: { dhow.dev/isolation: strict } }
---
apiVersion: v1
kind: ServiceAccount
metadata: { name: editor, namespace: yard }
---
apiVersion: v1
kind: Secret
metadata: { name: editor, namespace: yard, annotations: { kubernetes.io/service-account.name: editor } }
type: kubernetes.io/service-account-token
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: editor, namespace: yard }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit }
subjects: [{ kind: ServiceAccount, name: editor, namespace: yard }, { kind: User, name: '<img src=x onerror="window.pwned=1">' }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: reader, namespace: yard }
rules:
  [{ apiGroups: [""], resources: [configmaps], resourceNames: ['<img src=x onerror="window.pwned=1">'], verbs: [get, watch] }]
---
apiVersion: v1
kind: Secret
metadata: { name: keys, namespace: yard }
stringData: { token: battery-staple }
---
apiVersion: v1
kind: Pod
metadata: { name: handler, namespace: yard, labels: { app: handler } }
spec:
  nodeName: dhow-2
  volumes: [{ name: keys, secret: { secretName: keys } }, { name: scratch, emptyDir: {} }]
  containers:
    - name: handler
      image: handler:1.0
      env:
        - { name: GREETING, value: '<img src=x onerror="window.pwned=1">' }
        - { name: TOKEN, valueFrom: { secretKeyRef: { name: keys, key: token } } }
      volumeMounts: [{ name: keys, mountPath: /keys, readOnly: true }, { name: scratch, mountPath: /scratch }]
      livenessProbe: { tcpSocket: { port: 8080 }, periodSeconds: 30 }
---
apiVersion: v1
kind: Pod
metadata: { name: writer, namespace: yard }
spec:
  nodeName: dhow-1
  terminationGracePeriodSeconds: 0
  containers:
    - name: writer
      image: dhow.dev/toolbox:latest
      command:
        - sh
        - -c
        - |
          echo '<img src=x onerror="window.pwned=1"> before'
          printf '\033[31mERROR\033[0m: red text\n'
          seq 1 2100
          sleep 3600
---
apiVersion: v1
kind: Service
metadata: { name: handler, namespace: yard }
spec: { selector: { app: handler }, ports: [{ port: 80, targetPort: 8080 }] }
---
apiVersion: v1
kind: Service
metadata: { name: misspelt, namespace: yard }
spec: { selector: { app: handlr }, ports: [{ port: 80, targetPort: 8080 }] }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: { name: gate, namespace: yard }
spec:
  rules:
    - host: yard.example.com
      http:
        paths:
          - { path: /, pathType: Prefix, backend: { service: { name: handler, port: { number: 80 } } } }
          - { path: /typo, pathType: Exact, backend: { service: { name: misspelt, port: { number: 80 } } } }
          - path: '/<img src=x onerror="window.pwned=1">'
            pathType: ImplementationSpecific
            backend: { service: { name: absent, port: { name: http } } }
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: { name: edge, namespace: yard }
spec: { gatewayClassName: other, listeners: [{ name: web, protocol: HTTP, port: 8088, hostname: "*.yard.test" }] }
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: { name: split, namespace: yard }
spec:
  parentRefs: [{ name: edge, sectionName: web }]
  rules:
    - matches: [{ method: GET, headers: [{ name: x-note, value: '<img src=x onerror="window.pwned=1">' }] }]
      filters: [{ type: RequestHeaderModifier, requestHeaderModifier: { set: [{ name: x-team, value: yard }] } }]
      backendRefs: [{ name: handler, port: 80, weight: 9 }, { name: misspelt, port: 80, weight: 1 }]
---
apiVersion: batch/v1
kind: CronJob
metadata: { name: nightly, namespace: yard }
spec:
  schedule: 0 3 * * *
  suspend: true
  jobTemplate:
    spec:
      template:
        metadata: { labels: { app: nightly } }
        spec:
          nodeName: dhow-1
          restartPolicy: Never
          containers:
            - name: nightly
              image: dhow.dev/toolbox:latest
              command: [sh, -c, "while true; do curl -s http://ledger.shop/; sleep 2; done"]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: handler, namespace: yard }
spec: { minAvailable: 1, selector: { matchLabels: { app: handler } } }
