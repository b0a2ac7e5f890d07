# A healthy application, and ways to break it. Each comment names the public source that describes the faults below it.
#
# A fault creates objects (`create`), changes them (`patch`), or changes the Deployment's Pod spec (`pod`) or container
# (`container`). The repair undoes that. Objects are named `web` by default. `expect` has the kind of the object to
# repair, the problem's code, and words of its cause.

healthy:
  - {kind: Secret, type: kubernetes.io/tls, data: $VALID}
  - kind: Deployment
    spec:
      selector: &selector {matchLabels: {app: web}}
      revisionHistoryLimit: 1
      template:
        metadata: {labels: {app: web}}
        spec:
          terminationGracePeriodSeconds: 1
          containers: [{name: web, image: "hello:1", ports: [{name: http, containerPort: 8080}]}]
  - {kind: Service, spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}}
  - kind: Ingress
    metadata: {annotations: {nginx.ingress.kubernetes.io/ssl-redirect: "false"}}
    spec:
      tls: [{hosts: [shop.test], secretName: web}]
      defaultBackend: &backend {service: {name: web, port: {number: 80}}}
      rules: [{host: shop.test, http: {paths: [{path: /, pathType: Prefix, backend: *backend}]}}]
  - kind: RoleBinding
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
    subjects: [{kind: ServiceAccount, name: default, namespace: default}]

faults:
  # https://kubernetes.io/docs/tasks/debug/debug-application/debug-pods/
  too much CPU requested:
    container: {resources: {requests: {cpu: "900"}}}
    expect: [Deployment, Unschedulable, "cpu: 900"]
  more replicas with a host port than nodes:
    patch: [&scale {kind: Deployment, spec: {replicas: 2}}]
    container: {ports: [{containerPort: 8080, hostPort: 18473}]}
    expect: [Deployment, Unschedulable, free ports]
  image not pushed:
    container: {image: "hello:2"}
    expect: [Deployment, ImagePullFailed, "hello:2"]
  malformed image name:
    container: {image: "Hello::1"}
    expect: [Deployment, ImagePullFailed, "Hello::1"]

  # https://kubernetes.io/docs/tasks/debug/debug-application/debug-service/
  Service does not exist:
    patch: [{kind: Ingress, spec: {defaultBackend: {service: {name: shop}}}}]
    expect: [Ingress, MissingService, "`shop` not found"]
  Service lacks the port:
    patch: [{kind: Service, spec: {ports: [{port: 81, targetPort: 8080}]}}]
    expect: [Ingress, MissingService, "no port `80`"]
  selector with the wrong label:
    patch: [{kind: Service, spec: {selector: {app: null, run: web}}}]
    expect: [Service, NoMatchingPods, run=web]
  wrong target port:
    patch: [{kind: Service, spec: {ports: [{port: 80, targetPort: 9376}]}}]
    expect: [Service, WrongTargetPort, 9376/TCP]
  unknown port name:
    patch: [{kind: Service, spec: {ports: [{port: 80, targetPort: www}]}}]
    expect: [Service, WrongTargetPort, "`www`"]
  wrong protocol:
    patch: [{kind: Service, spec: {ports: [{port: 80, targetPort: 8080, protocol: UDP}]}}]
    expect: [Service, WrongTargetPort, 8080/UDP]

  # https://kubernetes-docs.pages.dev/12-troubleshooting/01-pod-failures
  exit with an error:
    container: {image: "tool:1", args: [exit, "1"]}
    expect: [Deployment, ContainerFailed, exited with code 1]
  init container fails:
    pod: {initContainers: [{name: migrate, image: "tool:1", args: [exit, "1"]}]}
    expect: [Deployment, ContainerFailed, "`migrate`"]
  memory limit exceeded:
    container: {image: "tool:1", args: [hog], resources: {limits: {memory: 8Mi}}}
    expect: [Deployment, OutOfMemory, 8Mi]
  node selector matches nothing:
    pod: {nodeSelector: {disk: ssd}}
    expect: [Deployment, Unschedulable, affinity/selector]
  taint without a toleration:
    patch: [{kind: Node, spec: {taints: [{key: dedicated, effect: NoSchedule}]}}, *scale]
    expect: [Deployment, Unschedulable, taint]

  # https://learnclaude.dev/courses/devops-cloud-ready/debug-concept
  panic at start:
    container: {image: "tool:1", args: [panic]}
    expect: [Deployment, Trapped, trapped]

  # The names of the problems in https://github.com/SREGym/SREGym/blob/main/sregym/conductor/problems/registry.py
  liveness probe on the wrong port:
    container: {livenessProbe: {httpGet: {port: 9999}, periodSeconds: 1, failureThreshold: 1}}
    expect: [Deployment, LivenessProbeFailed, "9999"]
  readiness probe on the wrong port:
    container: {readinessProbe: {httpGet: {port: 9999}, periodSeconds: 1}}
    expect: [Deployment, NotReady, "9999"]
  missing ConfigMap:
    pod: {volumes: [{name: data, configMap: {name: settings}}]}
    container: &mount {volumeMounts: [{name: data, mountPath: /data}]}
    expect: [Deployment, MountFailed, settings]
  node does not exist:
    pod: {nodeName: gone, terminationGracePeriodSeconds: 0}
    expect: [Deployment, MissingNode, "`gone`"]
  anti-affinity blocks the rollout:
    pod:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: [{labelSelector: *selector, topologyKey: kubernetes.io/hostname}]
    expect: [Deployment, Unschedulable, anti-affinity]
  sidecar on the same port:
    pod: {containers: [{name: sidecar, image: "hello:1"}]}
    expect: [Deployment, CannotStart, "8080"]
  wrong claim name:
    pod: &claim {volumes: [{name: data, persistentVolumeClaim: {claimName: web}}]}
    expect: [Deployment, Unschedulable, "\"web\" not found"]
  storage class does not exist:
    create:
      - kind: PersistentVolumeClaim
        metadata: {name: fast}
        spec: {storageClassName: gp3, accessModes: [ReadWriteOnce], resources: &size {requests: {storage: 1Mi}}}
    expect: [PersistentVolumeClaim, ClaimPending, gp3]
  memory quota without limits in the template:
    create: [{kind: ResourceQuota, spec: {hard: {limits.memory: 1Gi}}}]
    patch: [*scale]
    expect: [Deployment, PodsRefused, must specify limits.memory]

  # https://github.com/SREGym/SREGym/pull/839
  wrong key of a Secret:
    container: {env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: web, key: password}}}]}
    expect: [Deployment, InvalidConfiguration, password]
  # https://github.com/SREGym/SREGym/issues/887
  restricted Pod security:
    patch: [{kind: Namespace, metadata: {name: default, labels: {pod-security.kubernetes.io/enforce: restricted}}}, *scale]
    expect: [Deployment, PodsRefused, PodSecurity]
  # https://github.com/SREGym/SREGym/pull/758
  webhook without its server:
    create:
      - kind: ValidatingWebhookConfiguration
        webhooks:
          - name: policy.example.com
            clientConfig: {service: {namespace: default, name: policy}}
            rules: [{operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [pods]}]
            sideEffects: None
            admissionReviewVersions: [v1]
    expect: [ValidatingWebhookConfiguration, WebhookUnavailable, default/policy does not exist]
  # https://github.com/SREGym/SREGym/pull/784
  expired certificate:
    patch: [{kind: Secret, data: $EXPIRED}]
    expect: [Ingress, CertificateExpired, "Secret `web`"]
  # https://github.com/apecloud/kubeblocks/issues/4599
  StatefulSet without its service account:
    create:
      - kind: StatefulSet
        spec:
          selector: {matchLabels: {app: db}}
          template:
            metadata: {labels: {app: db}}
            spec: {serviceAccountName: mysql, containers: [{name: db, image: "hello:1"}]}
    expect: [StatefulSet, PodsRefused, mysql]
  # https://github.com/kubernetes/ingress-nginx/issues/3834
  wrong name of the TLS Secret:
    patch: [{kind: Ingress, spec: {tls: [{hosts: [shop.test], secretName: web-tls}]}}]
    expect: [Ingress, MissingCertificate, web-tls]
  # https://github.com/kubernetes/ingress-nginx/issues/4979
  malformed TLS Secret:
    patch: [{kind: Secret, data: {tls.key: bm8ga2V5}}]
    expect: [Ingress, InvalidCertificate, tls.key]
  certificate for another name:
    patch: [{kind: Secret, data: $OTHER}]
    expect: [Ingress, CertificateMismatch, shop.test]
  # https://github.com/canonical/microk8s/issues/1920
  wrong Ingress class:
    patch: [{kind: Ingress, spec: {ingressClassName: nginx}}]
    expect: [Ingress, UnknownClass, nginx]
  # https://github.com/AliyunContainerService/kubernetes-ops-handbook/issues/6
  autoscaler without its target:
    create: [{kind: HorizontalPodAutoscaler, spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: shop}}}]
    expect: [HorizontalPodAutoscaler, AutoscalerFailed, shop]
  autoscaler without CPU requests:
    create: [{kind: HorizontalPodAutoscaler, spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}}]
    expect: [HorizontalPodAutoscaler, AutoscalerFailed, missing request for cpu]
  metrics API unavailable:
    create:
      - kind: APIService
        metadata: {name: v1beta1.custom.metrics.k8s.io}
        spec:
          {group: custom.metrics.k8s.io, version: v1beta1, groupPriorityMinimum: 100, versionPriority: 100, service: {namespace: default, name: adapter}}
    expect: [APIService, APIUnavailable, adapter]
  # https://github.com/helm/charts/pull/7098
  disruption budget as large as the workload:
    create: [{kind: PodDisruptionBudget, spec: {minAvailable: 1, selector: *selector}}]
    expect: [PodDisruptionBudget, BudgetBlocksDrain, 1 of 1]
  # https://github.com/SREGym/SREGym/pull/847
  memory limit beyond the quota:
    create: [{kind: ResourceQuota, spec: {hard: {limits.memory: 64Mi}}}]
    container: {resources: {limits: {memory: 128Mi}}}
    expect: [Deployment, PodsRefused, exceeded quota]

  # Beyond those forty: subjects that the sources above leave out.
  replicated claim on a single node:
    create: [{kind: PersistentVolumeClaim, spec: {storageClassName: replicated, accessModes: [ReadWriteOnce], resources: *size}}]
    pod: *claim
    container: *mount
    expect: [PersistentVolumeClaim, UnderReplicated, 1 of 2 copies]
  snapshot of a missing claim:
    create: [{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshot, spec: {source: {persistentVolumeClaimName: orders}}}]
    expect: [VolumeSnapshot, SnapshotFailed, orders]
  route without its Gateway:
    create: [{apiVersion: &gateway gateway.networking.k8s.io/v1, kind: HTTPRoute, spec: {parentRefs: [{name: edge}]}}]
    expect: [HTTPRoute, MissingParent, default/edge]
  route without its backend:
    create:
      - {apiVersion: *gateway, kind: Gateway, spec: {gatewayClassName: dhow, listeners: [{name: http, port: 80, protocol: HTTP}]}}
      - {apiVersion: *gateway, kind: HTTPRoute, spec: {parentRefs: [{name: web}], rules: [{backendRefs: [{name: cart, port: 80}]}]}}
    expect: [HTTPRoute, InvalidRoute, cart]
  failed Job:
    create:
      - kind: Job
        spec: {backoffLimit: 0, template: {spec: {restartPolicy: Never, containers: [{name: job, image: "tool:1", args: [exit, "1"]}]}}}
    expect: [Job, ContainerFailed, exited with code 1]
