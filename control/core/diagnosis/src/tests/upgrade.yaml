# For each check of `docs/changes.yaml`, an object that it affects and a similar one that it does not.
Deployment:
  - metadata: {name: reused}
    spec: {template: {metadata: &reuse {annotations: {dhow.dev/http-reuse: "100"}}, spec: {containers: [{readinessProbe: {httpGet: {}}}]}}}
  - {metadata: {name: not-probed}, spec: {template: {metadata: *reuse, spec: {containers: [{}]}}}}
  - {metadata: {name: dns}, spec: {template: {spec: {dnsConfig: {nameservers: [10.43.0.10]}}}}}
  - {metadata: {name: sqlite}, spec: {template: {spec: {volumes: [{name: default}]}}}}
  - {metadata: {name: mqtt}, spec: {template: {spec: {containers: [{env: [{name: BROKER, value: "mqtts://a"}]}]}}}}
  - {metadata: {name: plain}, spec: {template: {spec: {volumes: [{name: data}], containers: [{env: [{value: "https://mqtt"}]}]}}}}
  - {metadata: {name: function}, spec: {template: {spec: {initContainers: [{command: ["/app.wasm#migrate"]}]}}}}
  - {metadata: {name: main}, spec: {template: {spec: {containers: [{command: ["/app.wasm#run"]}, {command: [/app.wasm, "a.wasm#b"]}]}}}}
  - {metadata: {name: retained}, spec: {template: {spec: {containers: [{env: [{name: SPIN_COMPONENTS_TO_RETAIN, value: api}]}]}}}}
  - {metadata: {name: whole}, spec: {template: {spec: {containers: [{env: [{name: SPIN_COMPONENTS_TO_RETAIN}]}]}}}}
  - metadata: {name: steps, annotations: {dhow.dev/rollout-steps: "10% 1m"}}
DaemonSet:
  - metadata: {name: waves, annotations: &waves {dhow.dev/waves: "true"}}
  - metadata: {name: configured, annotations: *waves}
    spec: &configured {template: {spec: {containers: [{envFrom: [{secretRef: {name: a}}]}]}}}
  - spec: *configured
  - metadata: {name: tag, annotations: *waves}
    spec: &tag {template: {spec: {containers: [{image: "till:1", imagePullPolicy: Always}]}}}
  - {metadata: {name: tag-without-waves}, spec: *tag}
  - metadata: {name: digest, annotations: *waves}
    spec: {template: {spec: {containers: [{image: "till@sha256:ab", imagePullPolicy: Always}, {image: "till:1"}]}}}
Node:
  - metadata: {name: small, annotations: {dhow.dev/volume-features: "prefetch,external-stores"}}
  - metadata: {name: full, annotations: {dhow.dev/volume-features: "prefetch,replication"}}
AgentUpdate: [{metadata: {name: agents}}]
HorizontalPodAutoscaler:
  - {metadata: {name: requests}, spec: {metrics: [{pods: {metric: {name: http_requests_per_second}}}]}}
  - spec: {metrics: [{resource: {name: cpu}}]}
Ingress:
  - metadata:
      name: guarded
      annotations: {nginx.ingress.kubernetes.io/use-regex: "true", nginx.ingress.kubernetes.io/auth-url: "http://auth"}
  - metadata: {annotations: {nginx.ingress.kubernetes.io/use-regex: "true"}}
Gateway: [{spec: {listeners: [{name: db, port: 5432, protocol: TCP}]}}]
Service:
  - {metadata: {namespace: default, name: kubernetes}, spec: {clusterIP: 10.200.0.1}}
  - {metadata: {name: shared}, spec: {type: LoadBalancer, ports: [{port: 5432}]}}
  - spec: {type: LoadBalancer, ports: [{port: 5433}]}
StorageClass:
  - {metadata: {name: small}, parameters: {enforceSize: "true"}}
  - {metadata: {name: anywhere}, provisioner: dhow.dev/replicated}
  - {metadata: {name: selected}, provisioner: dhow.dev/replicated, parameters: {nodeSelector: disk=ssd}}
PersistentVolumeClaim:
  - {metadata: {name: enforced}, spec: {storageClassName: small}}
  - {metadata: {name: replicated}, spec: {storageClassName: anywhere}}
  - spec: {storageClassName: selected}
