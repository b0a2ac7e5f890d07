# shellcheck shell=bash
# The first process of the namespaces that run.sh creates: hides the machine, builds the network and runs the steps.
# Arguments: SCRATCH_FOLDER [CONTROL_GROUP...]
set -euo pipefail
# shellcheck source=common.sh
source "$HERE/lib/common.sh"
(($$ == 1)) || fail "run.sh starts this script"

mount -t tmpfs -o mode=755 tmpfs /run
mkdir "$WORK"
mount --bind "$1" "$WORK"
cd "$WORK"
mkdir -m 755 release bin
mkdir -m 1777 tmp
mount --bind -o ro "$RELEASE" release
for folder in etc usr var; do
    mkdir -p "overlay/$folder"/{upper,work}
    mount -t overlay overlay -o "lowerdir=/$folder,upperdir=overlay/$folder/upper,workdir=overlay/$folder/work" "/$folder"
done
rm -f /etc/resolv.conf /etc/hosts
echo "nameserver $NODE" >/etc/resolv.conf
echo "127.0.0.1 localhost" >/etc/hosts
hostname outer

mount -t tmpfs tmpfs --mkdir /run/cgroup
for group in "${@:2}"; do
    hierarchy=$(cut -d/ -f5 <<<"$group")
    mount --bind --mkdir "$group" "/run/cgroup/$hierarchy"
done
find /sys/fs/cgroup -maxdepth 1 -type l -exec cp -P {} /run/cgroup \;
umount --lazy /sys
mount -t sysfs -o ro sysfs /sys
mount --move /run/cgroup /sys/fs/cgroup

# A kubelet demands these values of the whole machine. It sees private files, and cannot change the real ones.
for folder in /proc/sys/{kernel,vm,fs}; do mount --bind -o ro "$folder" "$folder"; done
for setting in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
    echo "${setting#*=}" >"/run/${setting#*/}"
    mount --bind "/run/${setting#*/}" "/proc/sys/${setting%=*}"
done
mount --bind /dev/null /dev/kmsg
mount --make-rshared /

# node -- router -- device. The router has no other route, and forwards only one port.
ip netns add router
ip netns add device
ip link add eth0 type veth peer name inside netns router
ip -n device link add eth0 type veth peer name outside netns router
up() { printf '%s\n' "link set lo up" "address add $2/24 dev $1" "link set $1 up" "${3:+route add default via $3}"; }
up eth0 "$NODE" 192.0.2.2 | ip -batch -
{ up inside 192.0.2.2 && up outside "$PUBLIC"; } | ip -n router -batch -
up eth0 198.51.100.2 "$PUBLIC" | ip -n device -batch -
sysctl --quiet net.ipv4.ip_forward=1
ip netns exec router sysctl --quiet net.ipv4.ip_forward=1
ip netns exec router nft -f - <<END
table ip router {
    chain translate {
        type nat hook prerouting priority dstnat
        iifname outside ip daddr $PUBLIC meta l4proto { tcp, udp } th dport 6443 dnat to $NODE:30443
    }
    chain forward {
        type filter hook forward priority filter; policy drop
        ct status dnat accept
    }
}
END

# This removes a packaged toolchain only from the overlay.
rm -f /usr/bin/{cargo,rustc,rustup}
export PATH=$WORK/bin:$TOOLS/bin:$PATH HOME=$WORK TMPDIR=$WORK/tmp KUBECONFIG=$WORK/dhow.kubeconfig
export -p >environment

declare -A results
status=0
for step in "${STEPS[@]}"; do
    needed=${NEEDS[$step]:-}
    SECONDS=0
    if [[ $SELECTED != *" $step "* ]]; then
        results[$step]="SKIPPED (not selected)"
    elif [[ $needed && ${results[$needed]} != passed* ]]; then
        results[$step]="SKIPPED ($needed did not pass)"
    elif timeout --foreground 30m bash "$HERE/steps/$step.sh" >"logs/$step.log" 2>&1; then
        results[$step]="passed in $SECONDS s$(sed -n 's/^figure:/;/p' "logs/$step.log")"
    else
        results[$step]=FAILED
        status=1
        tail -n 20 "logs/$step.log"
    fi
    printf '%-11s %s\n' "$step" "${results[$step]}"
done
if [[ $HOLD ]]; then
    echo "holding until $1/done exists; enter with nsenter --all, and source $WORK/environment"
    until [[ -e 'done' ]]; do sleep 1; done
fi
exit "$status"
