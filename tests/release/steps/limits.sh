# shellcheck shell=bash
# The agent offers what its container may use, and outlives a Pod that wants more.
# shellcheck source=../lib/clusters.sh
source "$HERE/lib/clusters.sh"

prints '^1500m (512Mi|524288Ki)$' kubectl get node dhow-agent-0 -o 'jsonpath={.status.capacity.cpu} {.status.capacity.memory}'
kubectl create -f - <<END
apiVersion: v1
kind: Pod
metadata: {name: greedy}
spec:
  nodeName: dhow-agent-0
  restartPolicy: Never
  containers: [{name: main, image: "tool:1", args: [hog], resources: {requests: {memory: 1Mi}, limits: {memory: 2Gi}}}]
END
eventually prints 'OOMKilled|Evicted' kubectl get pod greedy
kubectl delete pod greedy
sample_answers dhow
no_restarts dhow
