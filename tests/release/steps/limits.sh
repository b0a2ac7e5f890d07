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

# A compiler gives up before the kernel kills anything in its group.
group=/sys/fs/cgroup/memory/compiler
mkdir -p "$group"
echo 128M >"$group/memory.limit_in_bytes"
# A command with a memory of 100 MiB and one data segment that fills it.
{
    printf '\0asm\1\0\0\0\1\4\1\140\0\0\3\2\1\0\5\4\1\0\300\14\7\23\2\6memory\2\0\6_start\0\0\12\4\1\2\0\13'
    printf '\13\211\200\200\62\1\0\101\0\13\200\200\200\62'
    head --bytes 100M /dev/zero
} >large.wasm
compile() (
    echo "$BASHPID" >"$group/cgroup.procs"
    exec dhow compile-worker "$((2 << 30)),300,300" host <"$1" >compiled
)
refuses 'too little is free of the 128 MiB' compile large.wasm
compile "$REPO/tests/guests/idle.wasm"
grep -x 'oom_kill 0' "$group/memory.oom_control"
rm large.wasm
