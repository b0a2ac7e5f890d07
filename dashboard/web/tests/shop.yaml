# The application of the browser tests: a healthy Deployment behind an Ingress, a caller that a policy denies, a crash
# loop, a Pod that fits nowhere, hostile text, and a user who may only view this namespace.
apiVersion: v1
kind: Namespace
metadata: { name: shop }
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: web, namespace: shop }
spec:
  replicas: 2
  selector: { matchLabels: { app: web } }
  template:
    metadata: { labels: { app: web } }
    spec: { containers: [{ name: web, image: "hello-http:1.0" }] }
---
apiVersion: v1
kind: Service
metadata: { name: web, namespace: shop }
spec: { selector: { app: web }, ports: [{ port: 80, targetPort: 8080 }] }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: { name: storefront, namespace: shop }
spec:
  rules:
    - host: shop.example.com
      http: { paths: [{ path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }] }
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: ledger, namespace: shop }
spec:
  selector: { matchLabels: { app: ledger } }
  template:
    metadata: { labels: { app: ledger } }
    spec: { nodeName: dhow-2, containers: [{ name: ledger, image: "hello-http:1.0" }] }
---
apiVersion: v1
kind: Service
metadata: { name: ledger, namespace: shop }
spec: { selector: { app: ledger }, ports: [{ port: 80, targetPort: 8080 }] }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: only-from-web, namespace: shop }
spec:
  podSelector: { matchLabels: { app: ledger } }
  ingress: [{ from: [{ podSelector: { matchLabels: { app: web } } }] }]
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: caller, namespace: shop }
spec:
  replicas: 2
  selector: { matchLabels: { app: caller } }
  template:
    metadata: { labels: { app: caller } }
    spec:
      nodeName: dhow-1
      terminationGracePeriodSeconds: 0
      containers:
        - name: caller
          image: dhow.dev/toolbox:latest
          command:
            - sh
            - -c
            - |
              printf '<img src=x onerror="window.pwned=1"> \033]0;title\007\033[31mhostile log\033[0m\n'
              n=0
              while true; do
                n=$((n + 1))
                echo "round $n of $HOSTNAME"
                curl -s http://web/ >/dev/null
                curl -s http://ledger/ >/dev/null 2>&1
                sleep 1
              done
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: crasher, namespace: shop }
spec:
  selector: { matchLabels: { app: crasher } }
  template:
    metadata: { labels: { app: crasher } }
    spec: { containers: [{ name: crasher, image: "crasher:1.0" }] }
---
apiVersion: v1
kind: Pod
metadata: { name: giant, namespace: shop }
spec: { containers: [{ name: giant, image: "hello-http:1.0", resources: { requests: { cpu: "4000" } } }] }
---
apiVersion: v1
kind: Secret
metadata: { name: password, namespace: shop }
stringData: { admin: correct-horse }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: hostile
  namespace: shop
  annotations: { note: '<img src=x onerror="window.pwned=1">hostile annotation', link: "javascript:window.pwned=1" }
data: { page.html: "</pre><script>window.pwned=1</script>hostile value" }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: '<img src=x onerror="window.pwned=1">hostile name', namespace: shop }
---
apiVersion: v1
kind: Event
metadata: { name: hostile, namespace: shop }
involvedObject: { apiVersion: v1, kind: ConfigMap, name: hostile, namespace: shop }
type: Warning
reason: <b>Bold</b>
message: "<img src=x onerror=\"window.pwned=1\">\e[2Jhostile event"
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: boats.example.com }
spec:
  group: example.com
  scope: Namespaced
  names: { kind: Boat, plural: boats }
  versions:
    - name: v1
      served: true
      storage: true
      schema:
        { openAPIV3Schema: { type: object, properties: { spec: { type: object, properties: { masts: { type: integer } } } } } }
      additionalPrinterColumns: [{ name: Masts, type: integer, jsonPath: .spec.masts }]
---
apiVersion: v1
kind: ServiceAccount
metadata: { name: viewer, namespace: shop }
---
apiVersion: v1
kind: Secret
metadata: { name: viewer, namespace: shop, annotations: { kubernetes.io/service-account.name: viewer } }
type: kubernetes.io/service-account-token
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: viewer, namespace: shop }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view }
subjects: [{ kind: ServiceAccount, name: viewer, namespace: shop }]
