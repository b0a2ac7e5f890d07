# shellcheck shell=bash
# An AArch64 agent, installed by the script, joins through one forwarded port and runs native code under QEMU.
# shellcheck source=../lib/clusters.sh
source "$HERE/lib/clusters.sh"

on_device() {
    nsenter --net=/run/netns/device "$@"
}

# shows MESSAGE PATTERN COMMAND...: publishes to the device's broker, and checks a command's output.
shows() {
    on_device mosquitto_pub --host 198.51.100.2 --topic readings --message "$1" && sleep 1 && prints "${@:2}"
}

refuses 'imed out|Timeout' on_device curl --insecure --max-time 2 "https://$NODE:30443/livez"
install -d -o 65534 device
user=(setpriv --reuid 65534 --regid 65534 --clear-groups env HOME="$WORK/device")
dhow token create --agent >join-token
on_device "${user[@]}" sh release/install.sh --arch aarch64 --agent --server "https://$PUBLIC:6443" --token-file join-token \
    --no-start -- --name board
is_position_independent device/.local/bin/dhow
service=$(sed -n 's/^ExecStart=//p' device/.config/systemd/user/dhow-agent.service)
# 512 GiB is the address space of a kernel with 39 bits.
start device on_device "${user[@]}" sh -c "set -af; . device/.config/dhow/dhow-agent; exec qemu-aarch64 -R 512G $service"
printf '%s\n' 'listener 1883 198.51.100.2' 'allow_anonymous true' >mosquitto.conf
start broker on_device "${user[@]}" mosquitto -c mosquitto.conf
eventually kubectl wait --for condition=Ready node/board
prints '^arm64$' kubectl get node board -o 'jsonpath={.status.nodeInfo.architecture}'

install -D -t forward "$HERE/manifests/spin.toml" "$REPO/tests/guests/forward.wasm"
dhow push forward forward:1
# (module (memory (export "memory") 1) (func (export "_start") (loop (br 0))))
printf '\0asm\1\0\0\0\1\4\1\140\0\0\3\2\1\0\5\3\1\0\1\7\23\2\6memory\2\0\6_start\0\0\12\11\1\7\0\3\100\14\0\13\13' >spin.wasm
dhow push spin.wasm spin:1
kubectl create -f "$HERE/manifests/device.yaml"

eventually prints '^134$' kubectl get pod panic -o 'jsonpath={..state.terminated.exitCode}'
eventually prints OOMKilled kubectl get pod hog
eventually shows out-of-bounds 'out of bounds memory access' kubectl logs forward
eventually shows recurse 'call stack exhausted' kubectl logs forward
eventually shows '21.5 degrees' '21.5 degrees' sql 'SELECT value FROM readings'
kubectl wait --timeout 3m --for condition=dhow.dev/CPUThrottled pod/spin
eventually prints '^spin +([5-9]|1[0-2])[0-9]m' kubectl top pod spin --no-headers
kubectl delete --timeout 1m pod spin panic hog

# 183 is the ELF machine of AArch64. Pulley's code has another.
prints '^(\s+183){3,}$' find device -name '*.cwasm' -exec od --address-radix n --skip-bytes 18 --read-bytes 2 --format u2 {} \;
