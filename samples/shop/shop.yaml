# A shop that sells without its uplink: a front page on every device, and a SQLite ledger on each of two.
#   dhow push samples/hello-http/hello-http.wasm front:1.0
#   dhow push tests/guests/ledger.wasm ledger:1.0
apiVersion: v1
kind: Secret
metadata: {name: staff}
stringData:
  auth: "clerk:{PLAIN}change-me"
  licence: shop-0001
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: front}
spec:
  selector:
    matchLabels: {app: front}
  template:
    metadata:
      labels: {app: front}
    spec:
      nodeSelector: {dhow.dev/site: shop}
      containers:
        - name: front
          image: front:1.0
          env:
            - name: LICENCE
              valueFrom:
                secretKeyRef: {name: staff, key: licence}
          ports:
            - {containerPort: 8080, hostPort: 8081}
---
apiVersion: v1
kind: Service
metadata:
  name: front
  annotations:
    # A request that was on its way to the other device when that failed is sent again.
    retry.linkerd.io/http: gateway-error
spec:
  type: NodePort
  selector: {app: front}
  ports:
    - {port: 80, targetPort: 8080, nodePort: 30092}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: ledger}
spec:
  replicas: 2
  serviceName: ledger
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: ledger}
  template:
    metadata:
      labels: {app: ledger}
    spec:
      nodeSelector: {dhow.dev/site: shop}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: ledger}
      containers:
        - name: ledger
          image: ledger:1.0
          volumeMounts:
            # The SQLite database `default` is in the volume of that name.
            - {name: default, mountPath: /data}
  volumeClaimTemplates:
    - metadata: {name: default}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Mi}
---
apiVersion: v1
kind: Service
metadata: {name: ledger}
spec:
  # Each device records its own sales.
  internalTrafficPolicy: Local
  selector: {app: ledger}
  ports:
    - {port: 80, targetPort: 8080}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: front}
spec:
  rules:
    - http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: front, port: {number: 80}}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: ledger
  annotations:
    nginx.ingress.kubernetes.io/auth-type: basic
    nginx.ingress.kubernetes.io/auth-secret: staff
spec:
  rules:
    - http:
        paths:
          - {path: /append, pathType: Prefix, backend: {service: {name: ledger, port: {number: 80}}}}
          - {path: /rows, pathType: Prefix, backend: {service: {name: ledger, port: {number: 80}}}}
