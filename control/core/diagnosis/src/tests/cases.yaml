# A case lists objects by kind, or says `forbidden`. By default an object is `a/x` and ten minutes old; it is 12:00.
# The report must have exactly the `codes`, and its text must have all of `says` but not `omits`.

control nodes that cannot say why are unreachable:
  control:
    leader: {name: a}
    members:
      - {name: a, reachable: true, version: 0.4.0, problems: [uploading a backup failed]}
      - {name: b, reachable: false, version: 0.3.0}
      - {name: c, reachable: false, problems: [its disk is almost full]}
  codes: [VersionSkew, BackupFailed, ControlNodeUnreachable, ControlNodeProblem]
  says: ["`dhow member add b`", "control node c: its disk is almost full", b runs 0.3.0]
a control node says which of its problems concern backups:
  control:
    leader: {name: a}
    members:
      - {name: a, reachable: true, problems: [the bucket is gone], backupProblems: [the bucket is gone]}
  codes: [BackupFailed]
a problem that only mentions backups is not theirs:
  control:
    leader: {name: a}
    members:
      - {name: a, reachable: true, problems: [free space for /srv/backup], backupProblems: []}
  codes: [ControlNodeProblem]
no member can be replaced without a leader:
  control: {leader: null, members: [{name: b, reachable: false}]}
  codes: [NoLeader, ControlNodeUnreachable]
  says: [dhow recover]
  omits: member add
the CA expires:
  authority: {certificates: [{notAfter: "2026-01-09T00:00:00Z"}]}
  codes: [CertificateExpiring]
nodes are grouped by fault:
  Node:
    - {metadata: {name: n1}, spec: &range {podCIDR: 10.0.0.0/24}}
    - {metadata: {name: n2}, spec: *range}
    - {metadata: {name: n3}, spec: *range, status: {conditions: [&ready {type: Ready, status: "True"}, {type: ClockSkew, status: "True"}]}}
  Pod: [{spec: {nodeName: n1}}]
  codes: [NodeNotReady, ClockSkew]
  says: ["2 nodes not ready (n1, n2)", 1 node with a wrong clock (n3)]
a stopped agent is not reported as silent:
  Node: [{spec: *range, status: {conditions: [{type: Ready, status: Unknown, reason: AgentStopped, message: The agent was stopped}]}}]
  codes: [NodeNotReady]
  says: [The agent was stopped]
  omits: stopped reporting
any abnormal condition of a node is shown:
  Node:
    - spec: *range
      status:
        conditions:
          - *ready
          - {type: LinkDegraded, status: "True", message: UDP is blocked}
          - {type: FanHealthy, status: "False", message: it has stopped}
          - {type: DiskPressure, status: "False"}
  codes: [NodeCondition]
  says: [UDP is blocked, it has stopped]
a cloned machine is named as one:
  Node: [{spec: *range, status: {conditions: [*ready, {type: DuplicateIdentity, status: "True", message: from 192.0.2.7}]}}]
  codes: [NodeCondition]
  says: [A clone of the node's machine, from 192.0.2.7]
a dead device is replaced, not removed:
  Node: [{metadata: {labels: {dhow.dev/device: sn1}}, spec: *range, status: {conditions: [{type: Ready, status: Unknown}]}}]
  codes: [NodeNotReady]
  says: ["`dhow node approve DEVICE --replace x`"]
  omits: node remove
each refused machine is reported:
  control:
    leader: {}
    refusedMachines:
      - {node: x, device: sn1, key: aa, reason: NodeUnknown, since: &first_refusal "2026-01-01T11:00:00Z", lastSeen: *first_refusal}
      - {node: y, device: sn2, key: bb, reason: NodeUnknown, since: *first_refusal, lastSeen: *first_refusal}
      - {node: x, device: sn3, key: cc, reason: NodeReplaced, since: *first_refusal, lastSeen: *first_refusal}
      - {node: z, device: sn4, key: dd, reason: NodeRemoved, since: *first_refusal, lastSeen: "2026-01-01T11:55:00Z"}
  Node: [{spec: *range, status: {conditions: [*ready]}}]
  codes: [MachineUnknown, MachineUnknown, MachineReplaced, MachineRemoved]
  says: ["`dhow node approve sn1.aa --replace x`", "`dhow node approve sn2.bb`", told to stop, may still run its Pods]
a ready node has no link, and is too new:
  Node: [{spec: *range, status: {conditions: [*ready], nodeInfo: {kubeletVersion: v1.36.0+dhow.0.10.0}}}]
  traffic: {missing: [x]}
  codes: [VersionSkew, NodeUnreachable]
  says: [is newer, "request counts: these nodes did not respond: x"]
a control node cannot compile for an agent:
  control: {leader: {}, members: [{name: a, compilesFor: [48.0.11]}, {name: b, compilesFor: [60.0.1]}, {name: c}]}
  Node:
    - metadata: {name: small, annotations: {dhow.dev/compile: control-node}}
      spec: *range
      status: &wasmtime48 {conditions: [*ready], nodeInfo: {containerRuntimeVersion: "wasmtime://48.0.11+volumes"}}
    - {metadata: {name: full, annotations: {dhow.dev/compile: here}}, spec: *range, status: *wasmtime48}
  codes: [NoCompiledCode]
  says: [control node b cannot compile, 1 node without compiled code for Wasmtime 48.0.11 (small)]
an upgrade would leave an agent without code:
  Node:
    - {metadata: {name: old}, spec: *range, status: {conditions: [*ready], nodeInfo: {containerRuntimeVersion: "wasmtime://48.0.9"}}}
    - {metadata: {name: released}, spec: *range, status: {conditions: [*ready], nodeInfo: {containerRuntimeVersion: "wasmtime://48.0.8"}}}
    - {metadata: {name: newer}, spec: *range, status: {conditions: [*ready], nodeInfo: {containerRuntimeVersion: "wasmtime://100.0.0"}}}
  codes: [UpgradeStopsCode]
  says: [Unless it compiles programs itself, after an upgrade (old)]

taints are named:
  Node: [{spec: {podCIDR: 10.0.0.0/24, taints: [{key: gpu, effect: NoSchedule}]}, status: {conditions: [*ready]}}]
  Pod: [{status: {conditions: [{type: PodScheduled, status: "False", message: had untolerated taint(s)}]}}]
  codes: [Unschedulable]
  says: ["`gpu` on x", "a toleration for `gpu`"]
a Pod is pinned to a cordoned node:
  Node: &cordoned
    - {metadata: {name: n1}, spec: &cordon {podCIDR: 10.0.0.0/24, unschedulable: true}, status: {conditions: [*ready]}}
    - {metadata: {name: n2, labels: {till: b}}, spec: *cordon, status: {conditions: [*ready]}}
    - {metadata: {name: n3, labels: {till: c}}, spec: *range, status: {conditions: [*ready]}}
  Pod:
    - spec: {nodeSelector: {till: b}}
      status: &kept-off
        conditions: [{type: PodScheduled, status: "False", message: "1 node(s) didn't match Pod's node affinity/selector, 2 node(s) were unschedulable"}]
  codes: [Unschedulable]
  says: [uncordon n2]
  omits: n1
a cordon does not matter to a Pod that selects no node:
  Node: *cordoned
  Pod: [{spec: {nodeSelector: {till: z}}, status: *kept-off}]
  codes: [Unschedulable]
  says: [label a node]
  omits: uncordon
a user who cannot see the nodes is told of both causes:
  {Node: forbidden, Pod: [{status: *kept-off}], codes: [Unschedulable], says: [nodeSelector, uncordon]}
a Pod is pinned to a full node:
  Node: *cordoned
  Pod:
    - spec: {nodeSelector: {till: c}}
      status: {conditions: [{type: PodScheduled, status: "False", message: "1 Too many pods, 2 node(s) were unschedulable"}]}
  codes: [Unschedulable]
  says: [remove other Pods]
a Pod that serves its own node has no substitute:
  Node: *cordoned
  DaemonSet: [{metadata: {uid: set}, status: {desiredNumberScheduled: 2, numberReady: 1}}]
  Pod:
    - {metadata: {ownerReferences: [{uid: set, controller: true}]}, spec: {nodeName: n3}, status: {phase: Running}}
    - {metadata: {name: port}, spec: {nodeName: n3, containers: [{ports: [{hostPort: 80}]}]}, status: {phase: Running}}
    - {metadata: {name: replica}, spec: {nodeName: n3}, status: {phase: Running}}
  codes: [NotReady, NotReady, NotReady]
  says: ["error: DaemonSet a/x", "error: Pod a/port", "warning: Pod a/replica", "its work on node `n3`"]
a failing Pod's error lasts until its replacement is ready:
  Node: *cordoned
  DaemonSet: &replacing
    - metadata: {uid: set}
      status:
        desiredNumberScheduled: 2
        numberReady: 1
        conditions: [{type: WavesRecord, message: '{"failing": ["n3"], "record": {"format": 1}}'}]
  Pod:
    - metadata: {ownerReferences: &by_set [{uid: set, controller: true}]}
      spec: {nodeName: n3}
      status: &in_start {phase: Running, containerStatuses: [{state: {running: {startedAt: "2026-01-01T11:59:55Z"}}}]}
  codes: [NotReady]
  says: ["error: DaemonSet a/x: Not ready again after a failure", "node `n3`"]
a failing Pod's error lasts while it stops:
  Node: *cordoned
  DaemonSet: *replacing
  Pod:
    - metadata: {ownerReferences: *by_set, deletionTimestamp: "2026-01-01T12:00:20Z"}
      spec: {nodeName: n3}
      status: {phase: Running, conditions: [*ready]}
  codes: [NotReady]
a failing Pod's error is not that of a ready one, of a prefetch, or of another node or workload:
  Node: [{metadata: {name: n2}, spec: *range, status: &is_up {conditions: [*ready]}}, {metadata: {name: n3}, spec: *range, status: *is_up}]
  DaemonSet: *replacing
  Pod:
    - metadata: {name: ready, ownerReferences: *by_set}
      spec: {nodeName: n3}
      status: {phase: Running, conditions: [*ready, {type: dhow.dev/WorkFailing, status: "False"}]}
    - {metadata: {name: prefetch, ownerReferences: *by_set, labels: {dhow.dev/prefetch: h}}, spec: {nodeName: n3}, status: *in_start}
    - {metadata: {name: elsewhere, ownerReferences: *by_set}, spec: {nodeName: n2}, status: *in_start}
    - {metadata: {name: other}, spec: {nodeName: n3}, status: *in_start}
  codes: []
a container that ended with its agent was not stopped by its probe:
  Pod:
    - metadata: {name: agent}
      status:
        phase: Running
        conditions: [*ready]
        containerStatuses:
          - name: c
            lastState: {terminated: {exitCode: 143, finishedAt: "2026-01-01T11:59:00Z", message: The node agent was stopped.}}
    - metadata: {name: probe}
      status:
        phase: Running
        conditions: [*ready]
        containerStatuses: [{name: c, lastState: {terminated: {exitCode: 143, finishedAt: "2026-01-01T11:59:00Z"}}}]
  Event:
    - involvedObject: {kind: Pod, namespace: a, name: agent, fieldPath: "spec.containers{c}"}
      reason: Unhealthy
      message: Startup probe failed
    - metadata: {name: y}
      involvedObject: {kind: Pod, namespace: a, name: probe, fieldPath: "spec.containers{c}"}
      reason: Unhealthy
      message: Startup probe failed
  codes: [StartupProbeFailed]
  omits: a/agent
an earlier wait for a node does not explain a slow start:
  Node: *cordoned
  Pod: [{spec: {nodeName: n3}}]
  Event: [{involvedObject: {kind: Pod, namespace: a, name: x}, reason: FailedScheduling, message: a missing claim}]
  codes: [SlowStart]
  omits: missing claim
a Job's retry is a note:
  Job: [{metadata: {uid: job}, status: {failed: 1}}]
  Pod: &attempt
    - metadata: {ownerReferences: [{uid: job, controller: true}]}
      status: {phase: Failed, containerStatuses: [{state: {terminated: {exitCode: 1}}}]}
  codes: []
  says: [An attempt failed]
so are a few among many completions:
  {Job: [{metadata: {uid: job}, status: {failed: 9, succeeded: 900}}], Pod: *attempt, codes: []}
several retries are a warning:
  {Job: [{metadata: {uid: job}, status: {failed: 3}}], Pod: *attempt, codes: [ContainerFailed], says: ["warning: Job"]}
endless retries are an error:
  {Job: [{metadata: {uid: job}, status: {failed: 7}}], Pod: *attempt, codes: [ContainerFailed], says: ["error: Job"]}
the toolbox in a chart's test is a note:
  Pod: [{status: {phase: Succeeded}}]
  Event: [{involvedObject: {kind: Pod, namespace: a, name: x}, reason: ToolboxStandsIn}]
  codes: []
  says: [The toolbox replaces]
a trap names the program's own frame:
  Pod:
    - status:
        containerStatuses:
          - name: c
            state:
              terminated:
                exitCode: 134
                message: "wasm trap: unreachable\nwasm backtrace:\n 0: abort\n 1: <core::X>::f\n 2: function 351\n 3: shop::pay at src/pay.rs:7"
  codes: [Trapped]
  says: ["trapped in `shop::pay` at src/pay.rs:7: unreachable."]
a probe is suspected when its events are gone:
  Pod:
    - spec: {containers: [{name: c, livenessProbe: {}}]}
      status: {containerStatuses: [{name: c, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 0}}}]}
  codes: [ContainerFailed]
  says: [liveness probe]
  omits: Job
only a recent crash of a ready Pod is shown:
  Pod:
    - status:
        conditions: [*ready]
        containerStatuses: [{restartCount: 1, state: {running: {}}, lastState: {terminated: {reason: OOMKilled, finishedAt: "2026-01-01T11:59:00Z"}}}]
    - metadata: {name: old}
      status:
        conditions: [*ready]
        containerStatuses: [{restartCount: 1, state: {running: {}}, lastState: {terminated: {reason: OOMKilled, finishedAt: "2026-01-01T11:51:00Z"}}}]
  codes: [OutOfMemory]
  says: ["warning: Pod a/x: Restarted 1 time"]
a container that its node's lack of memory killed needs a higher request:
  Pod:
    - status:
        containerStatuses: [{state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {reason: OOMKilled, message: the node ran out of memory}}}]
  codes: [OutOfMemory]
  says: [resources.requests.memory]
  omits: resources.limits.memory
Pods that wait:
  Pod:
    - {metadata: {name: a}, spec: {schedulerName: volcano}}
    - {metadata: {name: b}, status: {phase: Failed, reason: Evicted}}
    - {metadata: {name: c}, status: {initContainerStatuses: [{name: wait, state: {running: {}}}]}}
    - {metadata: {name: d}, status: {conditions: [{type: Ready, status: "False", reason: ReadinessGatesNotReady}]}}
    - {metadata: {name: e}, status: {conditions: [{type: PodScheduled, status: "False", reason: SchedulingGated}]}}
    - {metadata: {name: f, deletionTimestamp: "2026-01-01T11:55:00Z", finalizers: [example.com/hold]}}
    - {metadata: {name: g}, status: {conditions: [*ready, {type: dhow.dev/CPUThrottled, status: "True"}]}}
    - {metadata: {name: new, creationTimestamp: "2026-01-01T11:59:55Z"}}
    - {metadata: {name: offline}, status: {containerStatuses: [{state: {waiting: {reason: WaitingForSchedule}}}]}}
  codes: [UnknownScheduler, Evicted, InitRunning, ReadinessGate, SchedulingGated, DeletionStuck, CPUThrottled]
  says: [volcano, example.com/hold]
a Site's node has stopped a Pod:
  Pod: [{status: {containerStatuses: [{state: {waiting: {reason: WaitingForRoom, message: low on memory}}}]}}]
  codes: [Evicted]
  says: [Low on memory, starts it again]
a stuck server explains its failed requests:
  Pod:
    - status:
        conditions:
          - *ready
          - {type: dhow.dev/Stuck, status: "True", reason: NotServing, message: Container c has computed in `park`}
          - {type: dhow.dev/WorkFailing, status: "True", reason: RequestsFailing}
  codes: [Stuck]
  says: ["`park`", backtrace in the log]
a worker that computes is only a note:
  Pod: [{status: {conditions: [*ready, {type: dhow.dev/Stuck, status: "True", reason: LongComputation, message: in `solve`}]}}]
  codes: []
  says: [Computes without a pause, "`solve`"]
a subscriber has lost its broker:
  Pod: [{status: {conditions: [*ready, {type: dhow.dev/SubscriptionLost, status: "True", message: MQTT topic}]}}]
  codes: [SubscriptionLost]
  says: [MQTT topic]
a subscriber's session was cleared:
  Pod: [{status: {conditions: [*ready, {type: dhow.dev/SubscriptionLost, status: "True", message: it has lost the session}]}}]
  codes: [SubscriptionLost]
  says: [Its MQTT session was cleared]
a subscriber keeps being disconnected:
  Pod:
    - status:
        conditions: [*ready, {type: dhow.dev/SubscriptionLost, status: "True", message: another client may be using the ID}]
  codes: [SubscriptionLost]
  says: [its own `client_id`]
a node has messages without a Pod:
  Node: [{spec: *range, status: {conditions: [*ready, {type: MessagesStranded, status: "True", message: 2 in mqtt/a}]}}]
  codes: [MessagesStranded]
  says: [2 in mqtt/a]
a subscriber has set messages aside:
  Pod:
    - status: {conditions: [*ready, {type: dhow.dev/MessagesSetAside, status: "True"}]}
    - metadata: {name: full}
      status: {conditions: [*ready, {type: dhow.dev/SubscriptionLost, status: "True", message: it cannot be set aside}]}
  codes: [SubscriptionLost, MessagesSetAside]
  says: [ls /var/run/set-aside, free the node's disk]
files outside volumes are only a note:
  Pod: [{status: {conditions: [*ready, {type: dhow.dev/FilesOutsideVolumes, status: "True", message: Files in /data}]}}]
  codes: []
  says: [end with the container, /data]
a store outside volumes needs a volume's name:
  Pod: [{status: {conditions: [*ready, {type: dhow.dev/FilesOutsideVolumes, status: "True", reason: NoStoreVolume, message: the bucket}]}}]
  codes: []
  says: [a store that ends with the container, the volume name `default`]
a store outside volumes is a warning beside a claim:
  Pod:
    - spec: {volumes: [{name: d, persistentVolumeClaim: {claimName: x}}]}
      status: {conditions: [*ready, {type: dhow.dev/FilesOutsideVolumes, status: "True", reason: NoStoreVolume, message: the bucket}]}
    - metadata: {name: files}
      spec: {volumes: [{name: d, persistentVolumeClaim: {claimName: x}}]}
      status: {conditions: [*ready, {type: dhow.dev/FilesOutsideVolumes, status: "True", reason: NoVolume}]}
  codes: [FilesOutsideVolumes]
  says: ["warning: Pod a/x", rename the volume `d` to `default`]
a failing duty is one problem, which ends with its condition:
  Node:
    - {spec: *range, status: {conditions: [*ready, {type: DutyFailing, status: "True", message: opening Ingress port 80 failed}]}}
    - {metadata: {name: repaired}, spec: *range, status: {conditions: [*ready]}}
  Event: [{involvedObject: {kind: Node, name: repaired}, reason: DutyFailed, lastTimestamp: "2026-01-01T11:59:00Z"}]
  codes: [DutyFailing]
  says: [Ingress port 80]
a failover that has succeeded is no problem:
  PersistentVolumeClaim: [{status: {phase: Bound}}]
  Event: [{involvedObject: {kind: PersistentVolumeClaim, namespace: a, name: x}, reason: FailedOver, lastTimestamp: "2026-01-01T11:59:00Z"}]
  codes: []
a worker that exits with 0 is a note:
  Deployment: &short [{metadata: {uid: d}}]
  ReplicaSet: &of_short [{metadata: {name: x-1, uid: r, ownerReferences: [{uid: d, controller: true}]}}]
  HorizontalPodAutoscaler: &without_metrics
    - spec: {scaleTargetRef: {kind: Deployment, name: x}}
      status: {conditions: [{type: ScalingActive, status: "False", reason: FailedGetResourceMetric, message: no metrics}]}
  Pod:
    - metadata: &successor {name: x-1-new, labels: {app: x}, creationTimestamp: "2026-01-01T11:59:50Z", ownerReferences: [{uid: r, controller: true}]}
      status:
        containerStatuses: [&finishes {name: c, restartCount: 4, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 0}}}]
  codes: []
  says: [exits with code 0]
  omits: Crash loop
a program that exits with 0 is an error behind a Service, or with a port:
  Service: [{spec: {selector: {app: x}}}]
  Pod:
    - {metadata: {labels: {app: x}}, status: {containerStatuses: [*finishes]}}
    - {metadata: {name: port}, spec: &server {containers: [{name: c, ports: [{containerPort: 80}]}]}, status: {containerStatuses: [*finishes]}}
  codes: [ExitsAndRestarts, ExitsAndRestarts]
  omits: Crash loop
a crash loop explains its autoscaler, and outranks a container that exits with 0:
  Deployment: *short
  ReplicaSet: *of_short
  HorizontalPodAutoscaler: *without_metrics
  Pod:
    - metadata: *successor
      status: {containerStatuses: [*finishes, {name: d, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 1}}}]}
  codes: [ContainerFailed]
  says: ["affects: HorizontalPodAutoscaler a/x"]
an autoscaler of working Pods has its own problem:
  Deployment: &whole [{metadata: {uid: d}, status: {readyReplicas: 1}}]
  HorizontalPodAutoscaler: *without_metrics
  codes: [AutoscalerFailed]
without waves, a failing Pod's error lasts until its replacement is ready:
  Deployment: *short
  ReplicaSet: *of_short
  Pod: &replacement [{metadata: *successor, spec: *server, status: *in_start}]
  Event: &backed_off
    - {involvedObject: &gone {kind: Pod, namespace: a, name: x-1-old, uid: old}, reason: BackOff, firstTimestamp: "2026-01-01T11:50:00Z", lastTimestamp: "2026-01-01T11:57:00Z"}
  codes: [NotReady]
  says: ["error: Deployment a/x: Not ready again after a failure", "Pod `x-1-old`"]
so does the error of a Pod that was not ready:
  Deployment: *short
  ReplicaSet: *of_short
  Pod: *replacement
  Event: [{involvedObject: *gone, reason: Unhealthy, firstTimestamp: "2026-01-01T11:50:00Z", lastTimestamp: "2026-01-01T11:57:00Z"}]
  codes: [NotReady]
a replacement has its time after a normal start or an old failure:
  Deployment: *short
  ReplicaSet: *of_short
  Pod: *replacement
  Event:
    - {involvedObject: *gone, reason: Unhealthy, firstTimestamp: "2026-01-01T11:58:30Z", lastTimestamp: "2026-01-01T11:59:00Z"}
    - {metadata: {name: old}, involvedObject: *gone, reason: BackOff, lastTimestamp: "2026-01-01T11:53:00Z"}
  codes: []
a replacement has its time while the workload has all its replicas:
  Deployment: *whole
  ReplicaSet: *of_short
  Pod: *replacement
  Event: *backed_off
  codes: []
a second restart gives no new time to a Pod that was overdue:
  Pod:
    - metadata: {name: overdue}
      status:
        phase: Running
        conditions: [{type: ContainersReady, status: "False", lastTransitionTime: "2026-01-01T11:50:00Z"}]
        containerStatuses: &restarted_twice
          - restartCount: 2
            state: {running: {startedAt: "2026-01-01T11:59:55Z"}}
            lastState: {terminated: {reason: AgentStopped, startedAt: "2026-01-01T11:59:40Z", finishedAt: "2026-01-01T11:59:50Z"}}
    - status:
        phase: Running
        conditions: [{type: ContainersReady, status: "False", lastTransitionTime: "2026-01-01T11:59:35Z"}]
        containerStatuses: *restarted_twice
  codes: [NotReady]
  says: [Pod a/overdue]
only the latest run of a CronJob counts:
  CronJob: [{metadata: {uid: cron}}]
  Job:
    - {metadata: {name: first, uid: "1", ownerReferences: &cron [{uid: cron, controller: true}]}, status: &failed {conditions: [{type: Failed, status: "True"}]}}
    - {metadata: {name: second, uid: "2", ownerReferences: *cron, creationTimestamp: "2026-01-01T11:55:00Z"}, status: *failed}
  codes: [JobFailed]
  says: [Job a/second, "affects: CronJob a/x"]
a repair uncovers another refusal:
  Deployment: [{metadata: {uid: d}, status: &refused {conditions: [{type: ReplicaFailure, status: "True", message: no service account}]}}]
  ReplicaSet: [{metadata: {ownerReferences: [{uid: d, controller: true}]}, status: *refused}]
  Event: [{involvedObject: {apiVersion: apps/v1, kind: ReplicaSet, namespace: a, name: x}, reason: FailedCreate, message: "Error creating: exceeded quota"}]
  codes: [PodsRefused]
  says: [Raise the quota]
a rollout is stuck:
  Deployment: [{status: {conditions: [{type: Progressing, status: "False", message: timed out}]}}]
  codes: [RolloutFailed]

claims:
  StorageClass: [{metadata: {name: local}, volumeBindingMode: WaitForFirstConsumer}, {metadata: {name: ebs}, provisioner: ebs.csi.aws.com}]
  PersistentVolumeClaim:
    - {metadata: {name: a}, status: {phase: Lost}}
    - {metadata: {name: b}, status: {phase: Bound, conditions: [{type: Replicated, status: "False", reason: NoCurrentCopy}]}}
    - {metadata: {name: c}, status: {phase: Bound, conditions: [{type: Moving, status: "False"}, {type: CopiesSetAside, status: "True"}]}}
    - {metadata: {name: d}, spec: {storageClassName: ebs}}
    - {metadata: {name: e}, status: {phase: Bound, conditions: [{type: Replicated, status: "False", reason: Degraded}]}}
    - {metadata: {name: unused}, spec: {storageClassName: local}}
  codes: [ClaimLost, VolumeUnavailable, MoveBlocked, ClaimPending, CopiesSetAside, UnderReplicated]
  says: [ebs.csi.aws.com]

a workload may sleep behind its route:
  HTTPRoute: &route [{spec: {rules: [{backendRefs: [{name: x}]}]}}]
  Service: &service [{spec: {selector: {app: x}}}]
  Deployment: &asleep [{spec: {replicas: 0, template: {metadata: {labels: {app: x}}}}}]
  HorizontalPodAutoscaler: [{spec: {minReplicas: 0, scaleTargetRef: {name: x}}}]
  codes: []
  says: ["problems: none"]
a misspelt selector gets the closest labels:
  Service: [{spec: {selector: {app: handlr}}}]
  Pod:
    - {metadata: {name: meant, labels: {app: handler}}, status: {conditions: [*ready]}}
    - {metadata: {name: other, labels: {app: store}}, status: {conditions: [*ready]}}
  codes: [NoMatchingPods]
  says: ["Pod a/meant, with `app=handler`"]
unread Pods are not missing:
  Service: *service
  Pod: forbidden
  codes: []
  omits: "problems: none"
a namespace can be healthy without rights beyond it:
  {namespace: a, Node: forbidden, Secret: forbidden, IngressClass: forbidden, codes: [], says: ["problems: none"]}
unread Secrets matter once a workload needs one:
  namespace: a
  Secret: forbidden
  Deployment: [{spec: {template: {spec: {volumes: [{secret: {secretName: s}}]}}}}]
  codes: []
  says: ["secrets: you do not have permission"]
only recent errors of the proxy itself count:
  HTTPRoute: *route
  traffic:
    nodes:
      n1:
        - &errors {name: dhow_ingress_errors_total, value: 3, labels: &slow {namespace: a, route: x, code: "504", reason: the endpoint did not respond in time}}
        - {name: dhow_ingress_last_error_age_seconds, value: 2, labels: *slow}
        - {name: dhow_ingress_last_error_age_seconds, value: 61, labels: {namespace: a, route: x, code: "503", reason: ignored}}
        - {name: dhow_ingress_last_error_age_seconds, value: 1, labels: {namespace: a, route: x, code: "401", reason: ignored}}
      n2: [*errors]
  codes: [ProxyErrors]
  says: ["6 requests so far, the last 2 s ago", "warning: HTTPRoute", An unknown share]
  omits: ignored
one error of the proxy in a hundred is a note:
  HTTPRoute: *route
  traffic:
    nodes:
      n1: &rarely
        - &just-now {name: dhow_ingress_last_error_age_seconds, value: 2, labels: &to-x {namespace: a, route: x, service: a/x, code: "502"}}
        - &nine {name: dhow_ingress_recent_errors, value: 9, labels: *to-x}
        - {name: dhow_ingress_recent_passed, value: 891, labels: *to-x}
  codes: []
  says: [9 of 900 recent requests]
a node whose proxy fails them all affects the workload:
  HTTPRoute: *route
  Service: *service
  Pod: [{metadata: {labels: {app: x}}, status: {conditions: [*ready]}}]
  traffic: &always {nodes: {n1: *rarely, n2: [*just-now, *nine, {name: dhow_ingress_recent_passed, value: 0, labels: *to-x}]}}
  codes: [ProxyErrors]
  says: ["error: HTTPRoute", 9 of 9 recent, "affects: Pod a/x, Service a/x"]
a crash outranks the errors of the proxy:
  HTTPRoute: *route
  Service: *service
  Pod:
    - metadata: {labels: {app: x}}
      status:
        conditions: [*ready]
        containerStatuses: [{state: {running: {}}, lastState: {terminated: {reason: OOMKilled, finishedAt: "2026-01-01T11:59:00Z"}}}]
  traffic: *always
  codes: [OutOfMemory]
  says: ["error: Pod a/x", The proxy answered]
a stuck server explains the errors of the proxy:
  HTTPRoute: *route
  Service: *service
  Pod: [{metadata: {labels: {app: x}}, status: {conditions: [*ready, {type: dhow.dev/Stuck, status: "True", reason: NotServing}]}}]
  traffic: *always
  codes: [Stuck]
  says: [The proxy answered]
  omits: targetPort
so does a server that has become too slow:
  HTTPRoute: *route
  Service: *service
  Pod: [{metadata: {labels: {app: x}}, status: {conditions: [*ready, {type: dhow.dev/ServingUnconfirmed, status: "True", reason: ClientsGiveUp}]}}]
  traffic: *always
  codes: [ClientsGiveUp]
  says: ["error: Pod a/x", The proxy answered]
a client beyond its rate limit is a note:
  HTTPRoute: *route
  traffic:
    nodes:
      n1:
        - {name: dhow_ingress_errors_total, value: 99, labels: &limited {namespace: a, route: x, code: "503", reason: your address has exceeded this route's limits}}
        - {name: dhow_ingress_last_error_age_seconds, value: 2, labels: *limited}
  codes: []
  says: [raise the route's limits]
a parked workload is a note:
  {HTTPRoute: *route, Service: *service, Deployment: *asleep, codes: [], says: [is scaled to zero]}
unless its requests fail:
  {HTTPRoute: *route, Service: *service, Deployment: *asleep, traffic: *always, codes: [ScaledToZero], says: ["error: Service"]}
a denial names the policy:
  Deployment: *asleep
  NetworkPolicy:
    - {metadata: {name: closed}, spec: {podSelector: {}, policyTypes: [Ingress]}}
    - {metadata: {name: unrelated}, spec: {podSelector: {matchLabels: {app: z}}, policyTypes: [Ingress]}}
  traffic:
    nodes:
      n1:
        - name: dhow_traffic_last_denial_age_seconds
          value: 1
          labels: {source_proxy: ingress, destination_namespace: a, destination_workload: x, direction: ingress, port: "80"}
  codes: [ConnectionDenied]
  says: ["NetworkPolicy `closed` restricts", from the Ingress proxy on port 80]

a Warning without a rule is shown while it is recent and its object exists:
  Pod: [{metadata: {uid: now}, status: {conditions: [*ready]}}]
  Event:
    - {involvedObject: &pod {kind: Pod, namespace: a, name: x, uid: now}, reason: Novel, message: a new fault}
    - {involvedObject: {apiVersion: example.com/v1, kind: Service, namespace: a, name: x}, reason: Custom}
    - {involvedObject: *pod, reason: FailedScheduling, message: is over}
    - {involvedObject: *pod, reason: Old, message: is over, lastTimestamp: "2026-01-01T11:40:00Z"}
    - {involvedObject: {kind: Pod, namespace: a, name: x, uid: earlier}, reason: Replaced, message: is over}
    - {involvedObject: {kind: Pod, namespace: a, name: gone}, reason: Deleted, message: is over}
  codes: [WarningEvent, WarningEvent]
  says: [A new fault., Custom]
  omits: s over
an event cannot speak for another namespace:
  Pod: [{metadata: {uid: now}, status: {conditions: [*ready]}}]
  Event: [{metadata: {namespace: b}, involvedObject: *pod, reason: Forged}]
  codes: []

a namespace needs no right to the preinstalled class:
  {namespace: a, GatewayClass: forbidden, Gateway: [{spec: {gatewayClassName: dhow}}], codes: [], says: ["problems: none"]}
any other class must be read:
  {namespace: a, GatewayClass: forbidden, Gateway: [{spec: {gatewayClassName: typo}}], codes: [], says: ["gatewayclasses: you"]}
references that fail silently:
  PriorityClass: [{metadata: {name: present}}]
  Deployment: [{spec: {template: {spec: {priorityClassName: present}}}}]
  StatefulSet: [{spec: {serviceName: peers, template: {spec: {priorityClassName: high, runtimeClassName: gvisor}}}}]
  ClusterRole: [{metadata: {name: present}}]
  Role: [{metadata: {namespace: a, name: present}}, {metadata: {namespace: b, name: reader}}]
  RoleBinding:
    - {metadata: {namespace: a, name: one}, roleRef: {kind: Role, name: reader}}
    - {metadata: {namespace: a, name: two}, roleRef: {kind: Role, name: present}}
    - {metadata: {namespace: a, name: three}, roleRef: {kind: ClusterRole, name: present}}
  codes: [MissingRole, IgnoredReference]
  says: ["Service `peers`", "PriorityClass `high`", "RuntimeClass `gvisor`", "Role `reader`"]
  omits: present
a Job that hangs blocks its CronJob:
  Job: [{}]
  CronJob:
    - {spec: {schedule: "* * * * *", concurrencyPolicy: Forbid}, status: &active {active: [{name: x}]}}
    - {metadata: {name: once}, spec: {schedule: "55 * * * *", concurrencyPolicy: Forbid}, status: *active}
    - {metadata: {name: parallel}, spec: {schedule: "* * * * *"}, status: *active}
  codes: [RunsSkipped]
  says: [CronJob a/x]
a default limit is below the request:
  Deployment: [{status: {conditions: [{type: ReplicaFailure, status: "True", message: must be less than or equal to cpu limit}]}}]
  codes: [PodsRefused]
  says: [LimitRange]
an offline Site is not an outage:
  Node: [{metadata: {labels: {dhow.dev/site: shop}}, spec: *range, status: {conditions: [{type: Ready, status: Unknown}]}}]
  Service: *service
  Pod: [{metadata: {labels: {app: x}}, spec: {nodeName: x}}]
  codes: [NodeOffline]
  omits: "error:"
a Site that is closed for the night is no alarm:
  Node:
    - &closed
      metadata: {labels: {dhow.dev/site: shop}}
      spec: *range
      status: {conditions: [{type: Ready, status: Unknown, lastTransitionTime: "2026-01-01T02:00:00Z"}]}
  Service: *service
  DaemonSet: [{metadata: {uid: d}}, {metadata: {name: new}, status: {desiredNumberScheduled: 0}}]
  Pod: [{metadata: {labels: {app: x}, ownerReferences: [{uid: d, controller: true}]}, spec: {nodeName: x}}]
  traffic: {missing: [x]}
  codes: []
  says: ["problems: none", Its Site is offline]
a device that is offline in an open Site is one warning:
  Node: [*closed, {metadata: {name: y, labels: {dhow.dev/site: shop}}, spec: *range, status: {conditions: [*ready]}}]
  Pod: [{spec: {nodeName: x}}]
  codes: [NodeOffline]
  says: ["since: 2026-01-01T02:00:00Z", "affects: Pod a/x"]
a replicated volume of a closed Site is no alarm:
  Node: &closed-site [*closed, {metadata: {name: y, labels: {dhow.dev/site: shop}}, spec: *range, status: {conditions: [{type: Ready, status: Unknown, lastTransitionTime: "2026-01-01T02:00:00Z"}]}}]
  PersistentVolume: &two-copies
    - metadata: {annotations: {dhow.dev/replication: '{"version": 1, "epoch": 1, "primary": "y", "members": ["x", "y"], "inSync": ["x", "y"], "minCopies": 1, "created": true}'}}
  PersistentVolumeClaim: &no-copy
    - {spec: {volumeName: x}, status: {phase: Bound, conditions: [{type: Replicated, status: "False", reason: NoCurrentCopy}]}}
  codes: []
a user of one namespace is not told to promote the volume of a closed Site:
  namespace: a
  Node: forbidden
  PersistentVolume: forbidden
  PersistentVolumeClaim: &out-of-sight
    - {spec: {volumeName: x}, status: {phase: Bound, conditions: [{type: Replicated, status: "False", reason: SiteOffline}]}}
  codes: []
  says: [Its Site is offline]
a Site that has been offline for longer than it may is one error:
  Node: *closed-site
  Site: [{metadata: {name: shop}, spec: {maxOffline: 9h59m}}]
  Pod: [{spec: {nodeName: x}}]
  PersistentVolume: *two-copies
  PersistentVolumeClaim: *out-of-sight
  codes: [SiteOffline]
  says: ["error: Node x", "sites (1): shop", of 9h59m, Pod a/x, PersistentVolumeClaim a/x]
a Site is offline since its last node has gone:
  Node: [*closed, {metadata: {name: y, labels: {dhow.dev/site: shop}}, spec: *range, status: {conditions: [{type: Ready, status: Unknown, lastTransitionTime: "2026-01-01T11:00:00Z"}]}}]
  Site: [{metadata: {name: shop}, spec: {maxOffline: 2h}}]
  codes: []
the limit of an offline Site must be readable:
  {Node: *closed-site, Site: forbidden, codes: [], says: ["not checked:", sites]}
a Site may be allowed a long holiday:
  Node: [{metadata: {labels: {dhow.dev/site: shop}}, spec: *range, status: {conditions: [{type: Ready, status: Unknown, lastTransitionTime: "2025-12-20T00:00:00Z"}]}}]
  Site: [{metadata: {name: shop}, spec: {maxOffline: 500h}}]
  codes: []
the problem of a device's Pod names its Site and node:
  Node: [{metadata: {name: till, labels: {dhow.dev/site: shop}}, spec: *range, status: {conditions: [*ready]}}]
  Pod: [{spec: {nodeName: till}, status: {conditions: [*ready, {type: dhow.dev/SubscriptionLost, status: "True"}]}}]
  codes: [SubscriptionLost]
  says: ["sites (1): shop", "nodes (1): till"]
a replicated volume without its nodes is an error in an open Site:
  Node: [*closed, {metadata: {name: y, labels: {dhow.dev/site: shop}}, spec: *range, status: {conditions: [*ready]}}]
  PersistentVolume: *two-copies
  PersistentVolumeClaim: *no-copy
  codes: [VolumeUnavailable, NodeOffline]
a closed Site does not hide that no copy has all data:
  Node: *closed-site
  PersistentVolume:
    - metadata: {annotations: {dhow.dev/replication: '{"version": 1, "epoch": 1, "primary": "y", "members": ["x", "y"], "inSync": [], "minCopies": 1, "created": true}'}}
  PersistentVolumeClaim: *no-copy
  codes: [VolumeUnavailable]
a Site that goes offline during an agent update is an error:
  Node: [*closed]
  AgentUpdate: &silenced [{status: {phase: Waiting, record: {format: 1, revision: 0.5.0, completed: [0.4.0], silent: [x]}}}]
  codes: [RolloutBlocked]
  says: ["error: AgentUpdate x", "affects: Node x", "`dhow fleet undo agents/x`", "`dhow fleet resume agents/x`"]
an agent that has returned is no error:
  {Node: [{spec: *range, status: {conditions: [*ready]}}], AgentUpdate: *silenced, codes: []}
a wave that waits is no fault, nor is an older agent that waits for it:
  control: {leader: {}, members: [{version: 0.5.0}]}
  AgentUpdate:
    - {metadata: {name: u1}, spec: &wanted {version: 0.5.0}, status: {phase: Waiting, record: &record {format: 1, revision: 0.5.0, completed: [0.4.0]}}}
    - {metadata: {name: u2}, spec: *wanted, status: {phase: AwaitingApproval, record: *record}}
    - {metadata: {name: u3}, spec: *wanted, status: {phase: Observing, record: *record}}
  Node:
    - metadata: {annotations: {dhow.dev/agent-status: '{"version": "0.4.0", "installed": "0.4.0"}'}}
      spec: *range
      status: &agent {conditions: [*ready], nodeInfo: {kubeletVersion: v1.36.0+dhow.0.4.0}}
  codes: []
a failed agent halts its rollout:
  AgentUpdate: [{spec: *wanted, status: {phase: Halted, message: x failed, record: *record}}]
  Node:
    - &failed-agent
      metadata:
        annotations:
          dhow.dev/agent-update: '{"version": "0.5.0", "attempt": 7}'
          dhow.dev/agent-status: >
            {"version": "0.4.0", "installed": "0.4.0",
             "failure": {"version": "0.5.0", "attempt": 7, "reason": "Exited", "message": "it exited", "log": [ "boom" ]}}
      spec: *range
      status: *agent
  codes: [RolloutHalted, AgentUpdateFailed]
  says: ["`dhow fleet undo agents/x`", It exited, "| boom"]
an undo ends the problem of a failed agent:
  AgentUpdate: [{spec: {version: 0.4.0}}]
  Node: [*failed-agent]
  codes: []
an embedded node is out of date:
  AgentUpdate: [{spec: *wanted}]
  Node:
    - metadata: {annotations: {dhow.dev/agent-status: '{"version": "0.4.0", "installed": "0.4.0", "unable": "Embedded"}'}}
      spec: *range
      status: *agent
  codes: [AgentOutOfDate]
  says: [embedded in another program]
an updated agent with an installed binary of 0.4 is a note:
  Node:
    - {metadata: {name: a, annotations: &old-starter {dhow.dev/agent-status: '{"version": "0.5.0", "installed": "0.4.0"}'}}, spec: *range, status: *agent}
    - {metadata: {name: b, annotations: {dhow.dev/agent-status: '{"version": "0.5.1", "installed": "0.5.0"}'}}, spec: *range, status: *agent}
    - {metadata: {name: c, annotations: {dhow.dev/agent-status: '{"version": "0.4.0", "installed": "0.4.0"}'}}, spec: *range, status: *agent}
    - {metadata: {name: d, annotations: *old-starter}, spec: *range, status: *agent}
  codes: []
  says: ["2 nodes (a, d) cannot go back"]
a bad setting is no problem of the release:
  DaemonSet:
    - status:
        conditions:
          - type: WavesRecord
            message: '{"phase": "Complete", "record": {"format": 1, "revision": "h", "completed": ["h"]}, "changes": {"3":
              {"phase": "Halted", "objects": ["ConfigMap device.node.b"], "record": {"revision": "change 3"}}}}'
  codes: [SettingsHalted]
  says: [ConfigMap device.node.b, bring the earlier settings back]
a corrected setting is no problem:
  DaemonSet: [{}]
  Event: [{involvedObject: {apiVersion: apps/v1, kind: DaemonSet, namespace: a, name: x}, reason: SettingsHalted, lastTimestamp: "2026-01-01T11:59:00Z"}]
  codes: []
a change that waits for halted ones names the way out:
  DaemonSet:
    - status:
        conditions:
          - type: WavesRecord
            message: '{"phase": "Complete", "record": {"format": 1, "revision": "h", "completed": ["h"]}, "changes": {"9":
              {"phase": "Blocked", "message": "it begins when one is corrected", "objects": ["ConfigMap device.node.b"],
              "record": {"revision": "change 9"}}}}'
  codes: [SettingsBlocked]
  says: [it begins when one is corrected, Remove the cause, dhow fleet resume daemonset/x]
a rollout that awaits approval is a note:
  DaemonSet: [{status: {conditions: [{type: WavesRecord, message: '{"phase": "AwaitingApproval", "record": {"format": 1}}'}]}}]
  codes: []
  says: [needs an approval, dhow fleet approve daemonset/x]
a user of one namespace sees a blocked DaemonSet:
  namespace: a
  AgentUpdate: forbidden
  DaemonSet: [{status: {conditions: [{type: WavesRecord, message: '{"phase": "Blocked", "record": {"format": 1}}'}]}}]
  codes: [RolloutBlocked]
  says: ["`dhow fleet resume daemonset/x -n a`"]
  omits: not checked

failing work is an error, and names the rollout before it:
  Deployment: [{metadata: {uid: d, annotations: &second {deployment.kubernetes.io/revision: "2"}}, status: {readyReplicas: 1}}]
  ReplicaSet: [{metadata: {uid: r, annotations: *second, ownerReferences: [{uid: d, controller: true}]}}]
  Service: *service
  Pod:
    - metadata: {labels: {app: x}, ownerReferences: [{uid: r, controller: true}]}
      status: &failing
        conditions:
          - *ready
          - {type: dhow.dev/WorkFailing, status: "True", reason: RequestsFailing, message: status 500, lastTransitionTime: "2026-01-01T11:51:00Z"}
  codes: [RequestsFailing]
  says: ["error: Deployment a/x", Status 500, "since: 2026-01-01T11:51:00Z", rollout of revision 2, "affects: Service a/x"]
clients that give up are a warning:
  Pod: [{status: {conditions: [*ready, {type: dhow.dev/ServingUnconfirmed, status: "True", reason: ClientsGiveUp, message: about 90%}]}}]
  codes: [ClientsGiveUp]
  says: ["warning: Pod a/x: Clients give up waiting", About 90%]
abandoned requests are a note:
  Pod: [{status: {conditions: [*ready, {type: dhow.dev/ServingUnconfirmed, status: "True", reason: RequestsAbandoned, message: about 90%}]}}]
  codes: []
  says: [Clients leave before the response ends, About 90%]
a server of another protocol is not known to work:
  Pod: [{status: {conditions: [*ready, {type: dhow.dev/ServingUnconfirmed, status: "True", reason: Unmeasured}]}}]
  codes: []
  says: [Its errors are not measured]
a recent crash outranks its effects:
  Service: *service
  Pod:
    - metadata: {labels: {app: x}}
      status:
        conditions: &refuses [*ready, {type: dhow.dev/WorkFailing, status: "True", reason: ConnectionsFailing, message: nothing listens}]
        containerStatuses: &restarted
          - {name: c, state: {running: {}}, lastState: {terminated: {reason: OOMKilled, finishedAt: "2026-01-01T11:59:00Z"}}}
  codes: [OutOfMemory]
  says: ["error: Pod a/x", "| Nothing listens", "affects: Service a/x"]
an old crash does not:
  Pod:
    - status:
        conditions: *refuses
        containerStatuses: [{name: c, state: {running: {}}, lastState: {terminated: {reason: OOMKilled, finishedAt: "2026-01-01T11:54:00Z"}}}]
  codes: [ConnectionsRefused]
a failing callee is no effect of a crash:
  Pod:
    - status:
        conditions: [*ready, {type: dhow.dev/WorkFailing, status: "True", reason: RequestsFailing, message: "500, after an outgoing request to http://example.com failed"}]
        containerStatuses: *restarted
  codes: [RequestsFailing]
  says: [ran out of memory]
some failures are a warning:
  Pod: [{status: {conditions: [*ready, {type: dhow.dev/WorkFailing, status: "True", reason: MessagesDegraded}]}}]
  codes: [RequestsFailing]
  says: ["warning: Pod a/x: Messages are failing"]
a full claim explains its Pod's failures:
  PersistentVolumeClaim:
    - metadata: {annotations: {dhow.dev/usage: '{"bytes": 1000, "limit": 1024, "refusedAt": "2026-01-01T11:59:00Z"}'}}
      status: &bound {phase: Bound, capacity: {storage: 1Ki}}
    - {metadata: {name: soon, annotations: {dhow.dev/usage: '{"bytes": 900, "limit": 1024}'}}, status: *bound}
    - {metadata: {name: invalid, annotations: {dhow.dev/usage: '{"bytes": -1}'}}, status: *bound}
  Pod: [{spec: {volumes: &claim [{persistentVolumeClaim: {claimName: x}}]}, status: *failing}]
  codes: [ClaimFull, ClaimNearlyFull]
  says: [97% of its 1Ki, "Pod a/x: Status 500"]
so does a full disk:
  PersistentVolumeClaim:
    - {metadata: {annotations: {dhow.dev/usage: '{"bytes": 11, "refusedAt": "2026-01-01T11:59:00Z", "diskFull": true}'}}, status: *bound}
  Pod: [{spec: {volumes: *claim}, status: *failing}]
  codes: [ClaimFull]
  says: ["1% of its 1Ki, but the disk"]
a corrupt database explains its Pod's failures, and lost commits are a warning:
  PersistentVolumeClaim:
    - status: {phase: Bound, conditions: [{type: Damaged, status: "True", reason: DatabaseCorrupt, message: In a.db.}]}
    - {metadata: {name: log}, status: {phase: Bound, conditions: [{type: Damaged, status: "True", reason: CommitsLost, message: In b.}]}}
  Pod: [{spec: {volumes: *claim}, status: *failing}]
  codes: [DatabaseCorrupt, CommitsLost]
  says: [In a.db., "Pod a/x: Status 500", delete the `.damaged` file]
damaged files and images are named:
  PersistentVolumeClaim:
    - status: {phase: Bound, conditions: [{type: Damaged, status: "True", reason: FileDamaged, message: In a.txt.}]}
  Node: [{spec: *range, status: {conditions: [*ready, {type: ImageDamaged, status: "True", message: /app/main.js}]}}]
  codes: [ImageDamaged, FileDamaged]
  says: [In a.txt., a copy of itself, /app/main.js]
a lost snapshot can only be deleted:
  VolumeSnapshot: [{status: {creationTime: "2026-01-01T11:00:00Z", error: {message: node n1 has no snapshot}}}]
  codes: [SnapshotUnavailable]
  says: [n1 has no snapshot, kubectl delete volumesnapshot -n a x]
a lost broker is reported beside failing work:
  Pod:
    - status:
        phase: Running
        conditions:
          - *ready
          - {type: dhow.dev/WorkFailing, status: "True", reason: RequestsFailing}
          - {type: dhow.dev/SubscriptionLost, status: "True", message: MQTT topic}
  codes: [RequestsFailing, SubscriptionLost]
nodes without their own Secret are named:
  DaemonSet: &gateways
    - metadata: {uid: set}
      spec: {template: {metadata: {annotations: {dhow.dev/per-node: secret/tls}}, spec: {volumes: [{secret: {secretName: tls}}]}}}
  Node: &devices
    - {metadata: {name: n1, labels: {dhow.dev/site: s}}, spec: *range, status: {conditions: [*ready]}}
    - {metadata: {name: n2}, spec: *range, status: {conditions: [*ready]}}
  Pod: &gateway_pods
    - metadata:
        name: p1
        ownerReferences: &of_set [{uid: set, controller: true}]
        annotations: {dhow.dev/per-node: secret/tls, dhow.dev/per-site: secret/tls, dhow.dev/device-objects: tls.node.n1}
      spec: {nodeName: n1, volumes: [{secret: {secretName: tls.node.n1}}]}
      status: {phase: Running, conditions: [*ready]}
    - metadata: {name: p2, ownerReferences: *of_set, annotations: {dhow.dev/per-node: secret/tls, dhow.dev/device-objects: tls.node.n2}}
      spec: {nodeName: n2, volumes: [{secret: {secretName: tls.node.n2}}]}
      status: {phase: Pending}
  codes: [MissingForNode]
  says: ["2 nodes (n1, n2)", "Secret `tls.node.n1` or `tls.site.s`, so its next Pod", "`n2` has no Secret `tls.node.n2`, so its Pod"]
a Secret for each node needs no default:
  {DaemonSet: *gateways, Node: *devices, Pod: *gateway_pods, Secret: [{metadata: {name: tls.site.s}}, {metadata: {name: tls.node.n2}}], codes: [SlowStart]}
a node's claim is refused:
  DaemonSet: *gateways
  Node: *devices
  Event: [{involvedObject: {apiVersion: apps/v1, kind: DaemonSet, namespace: a, name: x}, reason: FailedCreate, message: "Error creating claim v.x.node.n1: exceeded quota"}]
  Pod:
    - metadata: {ownerReferences: *of_set, annotations: {dhow.dev/per-node: volume/v, dhow.dev/device-objects: v.x.node.n1}}
      spec: {affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchFields: [{values: [n1]}]}]}}}}
      status: {conditions: [{type: PodScheduled, status: "False", message: not found}]}
  codes: [MissingForNode]
  says: ["`v.x.node.n1` of node `n1`", exceeded quota]
a volume that once moved has lost its data:
  PersistentVolumeClaim:
    - status: {phase: Bound, conditions: [{type: Moving, status: "False", message: The data on node n1 is missing or damaged.}]}
  codes: [VolumeUnavailable]
  says: [dhow restore BACKUP --volumes]
  omits: --cancel
a signer has time to answer:
  Pod:
    - {metadata: {name: new, creationTimestamp: "2026-01-01T11:59:55Z"}, status: {phase: Pending}}
    - {metadata: {name: old}, status: {phase: Pending}}
  Event:
    - metadata: {name: e1}
      involvedObject: {apiVersion: v1, kind: Pod, namespace: a, name: new}
      reason: FailedMount
      message: &unanswered PodCertificateRequest "r" has no answer yet
    - {involvedObject: {apiVersion: v1, kind: Pod, namespace: a, name: old}, reason: FailedMount, message: *unanswered}
  codes: [MountFailed]
  says: [Pod a/old, controller of the signer]
a replaced machine lacks the data of its claim:
  Node: *devices
  PersistentVolumeClaim: [{metadata: {name: outbox}, spec: {volumeName: pv}, status: *bound}]
  Pod: [{spec: {nodeName: n1}, status: {phase: Pending}}]
  Event:
    - involvedObject: {apiVersion: v1, kind: Pod, namespace: a, name: x}
      reason: FailedMount
      message: "failed: the data of PersistentVolume `pv` is missing on this node; restore its directory"
  codes: [VolumeDataMissing]
  says: ["Node `n1`", "(claim `outbox`)", kubectl annotate pv pv]
a restored volume waits for its node:
  PersistentVolume:
    - metadata: {name: pv, annotations: {dhow.dev/awaits-restore: Its copy waits for node n2.}}
      spec: {claimRef: {namespace: a, name: outbox}}
  PersistentVolumeClaim: [{metadata: {name: outbox}, spec: {volumeName: pv}, status: *bound}]
  codes: [AwaitsRestore]
  says: [PersistentVolumeClaim a/outbox, waits for node n2, dhow token create]
a volume was restored on a machine that has survived:
  PersistentVolume:
    - metadata: {name: pv, annotations: {dhow.dev/restored-in-doubt: Node n2 is the same machine.}}
      spec: {claimRef: {namespace: a, name: outbox}}
  PersistentVolumeClaim: [{metadata: {name: outbox}, spec: {volumeName: pv}, status: *bound}]
  codes: [RestoredInDoubt]
  says: [PersistentVolumeClaim a/outbox, same machine, kubectl annotate pv pv dhow.dev/restored-in-doubt-]
a device keeps the Pod of a DaemonSet that a restore has lost:
  Node:
    - metadata:
        name: n1
        annotations: {dhow.dev/kept-pods: '[{"namespace": "a", "daemonSet": "till", "pod": "p", "revision": "r2", "images": ["till:2"]}]'}
      spec: *range
      status: {conditions: [*ready]}
  codes: [KeptSinceRestore]
  says: ["n1: revision r2 (till:2), for which the cluster has no Pod", kubectl annotate node n1 dhow.dev/discard-kept=a/till]
a local volume stays with its node:
  Node: [{metadata: {name: n1}, spec: *range}]
  PersistentVolume: &local
    - spec: {csi: {driver: dhow.dev/local}, nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{values: [n1]}]}]}}}
  PersistentVolumeClaim: &on_n1 [{spec: {volumeName: x}, status: *bound}]
  Pod: &unplaced [{spec: {volumes: *claim}, status: {conditions: [{type: PodScheduled, status: "False", message: volume}]}}]
  codes: [NodeNotReady]
  says: [The only copy of PersistentVolumeClaim a/x is on n1, has the right date]
a local volume is lost with its node:
  {PersistentVolume: *local, PersistentVolumeClaim: *on_n1, Pod: *unplaced, codes: [ClaimLost], says: ["node `n1`", restore]}
a CronJob is judged by its last finished run:
  CronJob: [{metadata: {uid: cron}}]
  Job:
    - {metadata: {name: first, uid: "1", ownerReferences: *cron}, status: *failed}
    - {metadata: {name: running, uid: "2", ownerReferences: *cron, creationTimestamp: "2026-01-01T11:55:00Z"}}
  codes: [JobFailed]
a start within its probe's budget is no alarm, nor is a quota that fits exactly:
  ResourceQuota: [{status: {hard: {pods: "1"}, used: {pods: "1"}}}]
  Pod:
    - spec: {containers: [{name: c, startupProbe: {failureThreshold: 30}}]}
      status: {phase: Running, containerStatuses: [{name: c, state: {running: {startedAt: "2026-01-01T11:56:00Z"}}}]}
  codes: []
old Pods block a rolling update:
  Deployment: [{metadata: {uid: d}, spec: {replicas: 2}, status: {replicas: 3}}]
  Pod:
    - metadata: {ownerReferences: [{uid: d, controller: true}]}
      status: {conditions: [{type: PodScheduled, status: "False", message: "1 node(s) had taints, 2 node(s) didn't match pod anti-affinity rules"}]}
  codes: [Unschedulable]
  says: ["maxUnavailable: 1"]
a corrected StatefulSet waits for its broken Pod:
  StatefulSet: [{metadata: {uid: s}, status: {updateRevision: new}}]
  Event: [{involvedObject: {apiVersion: apps/v1, kind: StatefulSet, namespace: a, name: x}, reason: UpdateBlocked}]
  Pod: [{metadata: {ownerReferences: [{uid: s, controller: true}]}, status: &unpulled {containerStatuses: [{name: c, state: {waiting: {reason: ErrImagePull}}}]}}]
  codes: [ImagePullFailed]
  says: [dhow delete pod -n a x]
names in commands are quoted:
  Pod: [{spec: {containers: [{name: c, image: "a;b'$(c)"}]}, status: *unpulled}]
  codes: [ImagePullFailed]
  says: ["FILE.wasm 'a;b'\\''$(c)'`"]
images outlive their namespace:
  Namespace: [{metadata: {name: again}}]
  images: {orphaned: [again/web:1, pr-1/web:1]}
  codes: [InheritedImages]
  says: ["has left 1 image: again/web:1", "keeps 1 image: pr-1/web:1"]
a CronJob fails although its Jobs are gone:
  CronJob:
    - {metadata: {name: deleted}, spec: &minutely {schedule: "* * * * *"}, status: {lastScheduleTime: &run "2026-01-01T11:59:00Z"}}
    - {metadata: {name: good}, spec: *minutely, status: {lastScheduleTime: *run, lastSuccessfulTime: "2026-01-01T11:59:10Z"}}
    - metadata: {name: replaced}
      spec: {schedule: "* * * * *", concurrencyPolicy: Replace}
      status: &running {lastScheduleTime: *run, active: [{name: x}]}
    - {metadata: {name: resumed, generation: 3}, spec: *minutely, status: *running}
    - metadata: {name: frequent, generation: 1}
      spec: {schedule: "@every 10s"}
      status: {lastScheduleTime: *run, lastSuccessfulTime: "2026-01-01T11:58:01Z", active: [{name: x}]}
  Job: [{metadata: {creationTimestamp: *run}}]
  codes: [JobFailed, JobFailed]
  says: [CronJob a/deleted, CronJob a/replaced]
a long run of an offline CronJob is no failure:
  CronJob:
    - {metadata: {name: running, uid: "1"}, spec: *minutely, status: {lastScheduleTime: *run}}
    - {metadata: {name: failing, uid: "2"}, spec: *minutely, status: {lastScheduleTime: *run}}
  Pod:
    - metadata: {name: running, ownerReferences: [{uid: "1", controller: true}]}
      status: {conditions: [*ready], containerStatuses: [{state: {running: {startedAt: *run}}}]}
    - metadata: {name: failing, ownerReferences: [{uid: "2", controller: true}]}
      status: {conditions: [*ready], containerStatuses: [{state: {running: {startedAt: *run}}, lastState: {terminated: {exitCode: 1}}}]}
  codes: [JobFailed]
  says: [CronJob a/failing]
a run of an offline CronJob hangs:
  CronJob: &hanging [{metadata: {uid: cron}, spec: *minutely, status: {lastScheduleTime: &early "2026-01-01T11:51:00Z"}}]
  Pod: &hung
    - metadata: {ownerReferences: *cron}
      spec: {nodeName: x}
      status: {conditions: [*ready], containerStatuses: [{state: {running: {startedAt: *early}}}]}
  codes: [RunsSkipped]
  says: [Delete the Pod]
a Site has gone offline during a run: {Node: [*closed], CronJob: *hanging, Pod: *hung, codes: []}
a CronJob fails every few seconds:
  CronJob: [{metadata: {generation: 1}, spec: {schedule: "@every 10s"}, status: {lastScheduleTime: "2026-01-01T11:59:55Z"}}]
  codes: [JobFailed]
a registry's name does not resolve:
  Pod: [{status: {containerStatuses: [{state: {waiting: {reason: ErrImagePull, message: "pulling: no name server responded for host `r` (RegistryUnreachable)"}}}]}}]
  codes: [ImagePullFailed]
  says: ["the node's DNS"]
  omits: RegistryUnreachable
callers are folded into the backend that fails, but not across namespaces:
  Service:
    - {metadata: {name: db}, spec: {selector: {app: db}}}
    - {metadata: {name: api}, spec: {selector: {app: api}}}
  Pod:
    - metadata: {name: db, labels: {app: db}}
      status: *unpulled
    - metadata: {name: api, labels: {app: api}}
      status:
        phase: Running
        conditions:
          - &serves {type: Ready, status: "True"}
          - &calls_db {type: dhow.dev/WorkFailing, status: "True", reason: RequestsFailing, message: "500, after an outgoing request to http://db.a:80 failed"}
    - metadata: {name: a-front}
      status:
        phase: Running
        conditions: [*serves, {type: dhow.dev/WorkFailing, status: "True", reason: CallsFailing, message: "an outgoing request to http://api failed"}]
    - {metadata: {name: other, namespace: b}, status: {phase: Running, conditions: [*serves, *calls_db]}}
  codes: [ImagePullFailed, RequestsFailing]
  says: ["affects: Pod a/a-front, Pod a/api", "error: Pod b/other"]
single traps are a note, and the reason of many gives the step:
  Pod:
    - status:
        phase: Running
        conditions: [*serves, &oom {type: dhow.dev/RequestsFailing, status: "True", reason: OOMKilled}, {type: dhow.dev/WorkFailing, status: "False"}]
    - metadata: {name: many}
      status: {phase: Running, conditions: [*serves, *oom, {type: dhow.dev/WorkFailing, status: "True", reason: RequestsFailing}]}
  codes: [RequestsFailing]
  says: [Single requests have failed, resources.limits.memory]
a namespace waits for the finalizer of its object:
  Namespace: [{metadata: {name: a, deletionTimestamp: "2026-01-01T11:50:00Z"}}]
  ConfigMap: [{metadata: {deletionTimestamp: "2026-01-01T11:50:00Z", finalizers: [example.com/x]}}]
  codes: [DeletionStuck]
  says: ["affects: Namespace a"]
a setting keeps a caller from its Service:
  Service: [{metadata: {name: db}, spec: {selector: {app: db}, internalTrafficPolicy: Local}}]
  Pod:
    - {metadata: {name: db, labels: {app: db}}, spec: {nodeName: n2}, status: {phase: Running, conditions: [*serves]}}
    - {metadata: {name: far}, status: {phase: Running, conditions: [*serves, *calls_db]}}
    - {metadata: {name: lost}, spec: {dnsPolicy: Default}, status: {phase: Running, conditions: [*serves, *calls_db]}}
  codes: [RequestsFailing, RequestsFailing]
  says: ["`internalTrafficPolicy: Local`", "Use `ClusterFirst`"]
a sidecar outlasts its Job's work:
  Pod:
    - spec: {restartPolicy: Never}
      status: {phase: Running, containerStatuses: [{state: {terminated: {exitCode: 0}}}, {name: proxy, state: {running: {}}}]}
  codes: [NotReady]
  says: [Container `proxy` still runs]
a bound claim ties a Pod to its node:
  Node: [{metadata: {name: n1}, spec: *range, status: {conditions: [*serves]}}]
  PersistentVolume: *local
  PersistentVolumeClaim: *on_n1
  Pod: *unplaced
  codes: [Unschedulable]
  says: [has its data on node `n1`]

single points of failure are notes:
  control:
    leader: {}
    members: [{role: leader, hasBackupElsewhere: false}, {role: voter, hasBackupElsewhere: false}]
  codes: []
  says: ["problems: none", either control node stops the API, No recent backup has left]
a witness is a third vote, and one member's upload is enough:
  control:
    leader: {}
    members: [{role: leader, hasBackupElsewhere: false}, {role: voter, hasBackupElsewhere: true}, {role: witness}]
  codes: []
  omits: notes
a backup without volumes names the claims, and `dhow up` of 0.5 has no option for them:
  control: {leader: {}, lastBackup: &backup {time: "2026-01-01T11:59:00Z"}, members: [{volumeBackups: {}}]}
  PersistentVolume: &backed_up
    - metadata: {name: old, creationTimestamp: "2025-01-01T00:00:00Z"}
      spec: {csi: {driver: dhow.dev/local}, claimRef: {namespace: a, name: old}}
      status: {phase: Bound}
    - {metadata: {name: new}, spec: {csi: {driver: dhow.dev/replicated}, claimRef: {namespace: b, name: new}}, status: {phase: Bound}}
    - {metadata: {name: free}, spec: {csi: {driver: dhow.dev/local}}, status: {phase: Available}}
  codes: []
  says: ["problems: none", "2 claims (a/old, b/new)", "`dhow backup FILE --volumes`", timer]
  omits: --backup-volumes
a backup with volumes at any member covers the claims that it had:
  control:
    leader: {}
    lastBackup: *backup
    members: [{volumeBackups: {options: "`--backup-volumes`"}}, {volumeBackups: {last: {time: "2025-12-31T12:00:00Z"}}}]
  PersistentVolume: *backed_up
  codes: []
  says: ["1 claim (b/new)", "set `--backup-volumes`"]
it does not cover a volume that it skipped:
  control: {leader: {}, lastBackup: *backup, members: [{volumeBackups: {automatic: true, last: {time: "2026-01-01T11:59:00Z", lacking: [old]}}}]}
  PersistentVolume: *backed_up
  codes: []
  says: ["1 claim (a/old)", next automatic upload]
an outdated one covers nothing, and a namespace sees only its claims:
  namespace: a
  control: {leader: {}, lastBackup: *backup, members: [{volumeBackups: {last: {time: "2025-12-30T12:00:00Z"}}}]}
  PersistentVolume: *backed_up
  codes: []
  says: ["1 claim (a/old)", "2025-12-30T12:00:00Z"]
a member that does not report its backups may have the volumes:
  control: {leader: {}, lastBackup: *backup, members: [{volumeBackups: {}}, {}]}
  PersistentVolume: *backed_up
  codes: []
  omits: notes
a closed shop is a note with the age of its copy:
  control:
    leader: {}
    lastBackup: *backup
    members:
      - volumeBackups: {missed: {time: 1767268740000, volumes: {old: {since: 1766923140000, copy: 1766836740000}, new: {since: 1767268740000}}}}
  PersistentVolume: *backed_up
  codes: []
  says: ["b/new: no copy on record", "a/old: last copy from 2025-12-27T11:59:00Z"]
  omits: Backups omit
a shop that stays closed is a warning:
  control:
    leader: {}
    lastBackup: *backup
    members:
      - volumeBackups: {missed: {time: 1767268740000, volumes: {old: {since: 1766750340000, copy: 1766663940000}}}}
  PersistentVolume: *backed_up
  codes: [BackupOverdue]
  says: ["a/old: last copy from 2025-12-25T11:59:00Z"]
a late copy at any member ends the wait:
  control:
    leader: {}
    lastBackup: *backup
    members:
      - volumeBackups: {missed: {time: 1767268740000, volumes: {old: {since: 1766750340000}}}}
      - volumeBackups: {missed: {time: 1767268740000, volumes: {old: {copy: 1767268741000}}}}
  PersistentVolume: *backed_up
  codes: []
  omits: notes
a backup with damaged files names them, although it does not count as the last:
  control:
    leader: {}
    members: [&damaged_backup {volumeBackups: {last: {time: "2026-01-01T11:00:00Z", damaged: {old: {count: 2, paths: [shop.db, b]}}}}}]
  PersistentVolume: *backed_up
  codes: [BackupHasDamage]
  says: ["2 damaged files of a/old (`shop.db`, `b`)"]
a later backup without damage at any member ends that warning:
  control: {leader: {}, lastBackup: *backup, members: [{volumeBackups: {last: *backup}}, *damaged_backup]}
  PersistentVolume: *backed_up
  codes: []
no backup includes external storage:
  control: {leader: {}, lastBackup: *backup, members: [{volumeBackups: {last: *backup}}]}
  PersistentVolume: [{spec: {csi: {driver: dhow.dev/shared}, claimRef: {namespace: a, name: nfs}}, status: {phase: Bound}}]
  codes: []
  says: ["1 claim (a/nfs)", own tools]
  omits: --volumes
a wait for optimized code is no slow start:
  Pod: [{status: {phase: Pending, conditions: [{type: dhow.dev/QuickCode, status: "True", reason: Waiting, lastTransitionTime: "2026-01-01T11:57:30Z"}]}}]
  codes: []
  says: [within 150 s]
a wait for optimized code that never ends:
  Pod: [{status: {phase: Pending, conditions: [{type: dhow.dev/QuickCode, status: "True", reason: Waiting, lastTransitionTime: "2026-01-01T11:55:00Z"}]}}]
  codes: [SlowStart]
a server whose optimization failed:
  Pod: [{status: {phase: Running, conditions: [{type: Ready, status: "True"}, {type: dhow.dev/QuickCode, status: "True", reason: OptimizationFailed, message: too large}]}}]
  codes: []
  says: [unoptimized, large, replace the Pod]
the extra Pod that replaces a server on quick code is no problem:
  Deployment: &quick_deployment [{metadata: {uid: d}, status: {readyReplicas: 1}}]
  ReplicaSet: [{metadata: &quick_set {uid: r, ownerReferences: [{uid: d, controller: true}]}}]
  Pod:
    - &quick_pod
      metadata: {name: old, uid: old, ownerReferences: [{uid: r, controller: true}]}
      status: {phase: Running, conditions: [{type: Ready, status: "True"}, {type: dhow.dev/QuickCode, status: "True", reason: RestartNeeded}]}
    - &extra_pod
      metadata: {name: new, uid: new, annotations: {dhow.dev/replaces: old}, ownerReferences: [{uid: r, controller: true}]}
      status: {phase: Pending, conditions: [{type: PodScheduled, status: "False", reason: Unschedulable}]}
  codes: []
  says: [Dhow is replacing]
  omits: rollout restart
a replacement whose original is gone is an ordinary Pod:
  Deployment: *quick_deployment
  ReplicaSet: [{metadata: *quick_set}]
  Pod: [*extra_pod]
  codes: [Unschedulable]
a server on quick code that could not be replaced:
  Deployment: *quick_deployment
  ReplicaSet:
    - metadata: *quick_set
      status: {conditions: [{type: dhow.dev/QuickCode, status: "True", message: exceeded quota, lastTransitionTime: "2026-01-01T11:51:00Z"}]}
  Pod: [*quick_pod]
  codes: []
  says: [xceeded quota, "run `dhow rollout restart -n a deployment/x`"]
running workloads could not start again:
  Deployment: [{metadata: {uid: d}, status: &serving {readyReplicas: 1}}]
  ReplicaSet: [{metadata: {uid: r, ownerReferences: [{uid: d, controller: true}]}, status: *serving}]
  CronJob: [{metadata: {uid: c}}]
  startable:
    workloads:
      r: {missingImages: ["web:1"]}
      c: &refused {refusal: violates PodSecurity}
  codes: [NewPodsRefused, MissingImage]
  says: ["warning: Deployment a/x", "lacks `web:1`", "warning: CronJob a/x", Pod security level]
a workload without Pods must be able to start only if an autoscaler can wake it:
  StatefulSet:
    - {metadata: {name: asleep, uid: a}, spec: {replicas: 0}}
    - {metadata: {name: parked, uid: p}, spec: {replicas: 0}}
    - {metadata: {name: parked-and-starting, uid: s}, spec: {replicas: 1}}
  CronJob: [{metadata: {name: parked, uid: c}, spec: {suspend: true}}]
  HorizontalPodAutoscaler: [{spec: {minReplicas: 0, scaleTargetRef: {kind: StatefulSet, name: asleep}}}]
  startable: {workloads: {a: *refused, p: *refused, s: *refused, c: *refused}}
  codes: [NewPodsRefused]
  says: [StatefulSet a/asleep]
  omits: parked
a refusal that has happened is reported once:
  ReplicaSet:
    - metadata: {uid: r}
      spec: {replicas: 2}
      status: {readyReplicas: 1, conditions: [{type: ReplicaFailure, status: "True", message: violates PodSecurity}]}
  startable: {workloads: {r: *refused}}
  codes: [PodsRefused]
workloads that were not examined in time are not taken as healthy:
  startable: {unchecked: [big]}
  codes: []
  says: ["whether workloads could start again: the control node ran out of time in these namespaces: big"]
images nearly fill their limit:
  startable:
    spaces:
      large: {bytes: 850, bytesMax: 1000, files: 1, filesMax: 100}
      many: {bytes: 1, bytesMax: 1000, files: 99, filesMax: 100}
      roomy: {bytes: 849, bytesMax: 1000, files: 84, filesMax: 100}
  codes: [ImageLimitNear, ImageLimitNear]
  says: [850 of 1000 bytes, 99 of 100 blobs, "`dhow image remove --unused -n large`"]
  omits: roomy
