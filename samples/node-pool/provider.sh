#!/usr/bin/env bash
# provider.sh POOL SERVER [FLAG…]: runs the nodes of a NodePool as processes of this machine, each `dhow agent` with these
# flags. For a cloud, `make` and `remove` call its API instead.
set -euo pipefail
pool=$1 server=$2
flags=("${@:3}")
dir=$(mktemp -d)
declare -A nodes=() # process by name

make() {
    local name=$pool-$(date +%s)-$RANDOM
    dhow agent --server "$server" --token "$(dhow token create --agent)" --name "$name" --data-dir "$dir/$name" \
        --node-labels "dhow.dev/node-group=$pool" "${flags[@]}" &
    nodes[$name]=$!
}

remove() {
    kill "${nodes[$1]}" && wait "${nodes[$1]}" || true
    unset "nodes[$1]"
    rm -rf "${dir:?}/$1"
    dhow delete node "$1" --no-wait || true
}

trap 'for name in "${!nodes[@]}"; do remove "$name"; done; rm -rf "$dir"' EXIT
while sleep 2; do
    wanted=$(dhow get nodepool "$pool" -o 'jsonpath={.spec.replicas}') || continue
    wanted=${wanted:-0}
    leaving=$(dhow get nodepool "$pool" -o 'jsonpath={.metadata.annotations.dhow\.dev/nodes-to-remove}') || continue
    for name in ${leaving//,/ }; do
        [ -z "${nodes[$name]-}" ] || remove "$name"
    done
    while [ "${#nodes[@]}" -lt "$wanted" ]; do make; done
    for name in "${!nodes[@]}"; do
        [ "${#nodes[@]}" -le "$wanted" ] || remove "$name"
    done
done
