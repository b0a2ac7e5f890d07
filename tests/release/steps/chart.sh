# shellcheck shell=bash
# The chart passes the `restricted` level, its Pods run under runc, and the sample answers through its Ingress Service.
# shellcheck source=../lib/clusters.sh
source "$HERE/lib/clusters.sh"

install_chart dhow
refuses 'violates PodSecurity' outer --namespace dhow run unrestricted --image pause:1
container=$(outer --namespace dhow get pod dhow-agent-0 -o 'jsonpath={..containerID}')
process=$(runc --root /run/containerd/runc/k8s.io state "${container#*://}" | jq .pid)
prints 'Uid:\s65532.*CapEff:\s0{16}.*Seccomp:\s2' cat "/proc/$process/status"

deploy_sample
sample_answers dhow
eventually prints 'hardened: +yes' dhow status
dhow push "$REPO/tests/guests/tool.wasm" tool:1
# The API's address is in a denied range, and must be reachable nevertheless.
kubectl exec deployment/hello-http -- nc -z kubernetes.default.svc.cluster.local 443
no_restarts dhow
