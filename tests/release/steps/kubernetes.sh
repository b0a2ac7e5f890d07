# shellcheck shell=bash
# Starts the outer cluster: one node with the programs of Kubernetes, containerd, runc and CoreDNS.
# shellcheck source=../lib/clusters.sh
source "$HERE/lib/clusters.sh"

mkdir -p kubernetes/{cni,pause/root}
cd kubernetes || exit
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=outer-ca -keyout ca.key -out ca.crt
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /O=system:masters/CN=admin \
    -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE \
    -addext "subjectAltName=IP:$NODE,IP:10.96.0.1,DNS:kubernetes.default.svc" -keyout tls.key -out tls.crt
cat >"$OUTER" <<END
apiVersion: v1
kind: Config
clusters: [{name: outer, cluster: {server: "https://$NODE:8443", certificate-authority: $PWD/ca.crt}}]
users: [{name: admin, user: {client-certificate: $PWD/tls.crt, client-key: $PWD/tls.key}}]
contexts: [{name: outer, context: {cluster: outer, user: admin}}]
current-context: outer
END

start etcd etcd --data-dir /run/etcd
# The disabled feature needs a newer etcd.
start apiserver kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$NODE" --secure-port 8443 \
    --service-cluster-ip-range 10.96.0.0/16 --authorization-mode RBAC --client-ca-file ca.crt \
    --tls-cert-file tls.crt --tls-private-key-file tls.key --kubelet-preferred-address-types InternalIP \
    --kubelet-client-certificate tls.crt --kubelet-client-key tls.key --service-account-key-file tls.crt \
    --service-account-signing-key-file tls.key --service-account-issuer https://kubernetes.default.svc \
    --feature-gates SizeBasedListCostEstimate=false

cat >cni/pods.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.244.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
cat >containerd.toml <<END
version = 2
root = "$PWD/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = { bin_dir = "$TOOLS/debian/usr/lib/cni", conf_dir = "$PWD/cni" }
END
start containerd containerd --config containerd.toml

cp "$TOOLS/bin/busybox" pause/root/sleep
tar -C pause/root -cf pause/layer.tar sleep
cat >pause/config.json <<END
{"architecture": "$(dpkg --print-architecture)", "os": "linux", "config": {"Entrypoint": ["/sleep", "1000000"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum pause/layer.tar | cut -d' ' -f1)"]}}
END
echo '[{"Config": "config.json", "RepoTags": ["pause:1"], "Layers": ["layer.tar"]}]' >pause/manifest.json
eventually ctr version
tar -C pause -c manifest.json config.json layer.tar | ctr --namespace k8s.io images import -

eventually get --cacert ca.crt "https://$NODE:8443/readyz"
start controllers kube-controller-manager --kubeconfig "$OUTER" --leader-elect=false --secure-port 0 --root-ca-file ca.crt
start scheduler kube-scheduler --kubeconfig "$OUTER" --leader-elect=false --secure-port 0
start proxy kube-proxy --kubeconfig "$OUTER" --proxy-mode nftables --cluster-cidr 10.244.0.0/24 --oom-score-adj 0 \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
cat >Corefile <<END
. {
    bind $NODE
    kubernetes cluster.local {
        kubeconfig $OUTER outer
    }
}
END
start dns coredns
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: $PWD/ca.crt}}
clusterDNS: [$NODE]
clusterDomain: cluster.local
podLogsDir: $WORK/logs/pods
protectKernelDefaults: true
oomScoreAdj: 0
failSwapOn: false
makeIPTablesUtilChains: false
evictionHard: {memory.available: 100Mi}
imageGCHighThresholdPercent: 100
END
start kubelet kubelet --config kubelet.yaml --kubeconfig "$OUTER" --root-dir "$PWD/kubelet" --node-ip "$NODE"
eventually outer wait --for condition=Ready node/outer

ctr --namespace k8s.io images import "$WORK"/release/dhow-*-image.tar
tar -C "$WORK/bin" --strip-components 1 --wildcards --no-wildcards-match-slash \
    -xf "$WORK"/release/dhow-[0-9]*-"$(uname -m)"-linux.tar.xz '*/dhow'
for number in {1..12}; do
    mkdir "volume-$number"
    cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$number}
spec:
  capacity: {storage: 20Gi}
  accessModes: [ReadWriteOnce]
  local: {path: $PWD/volume-$number}
  nodeAffinity:
    required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}
END
done | outer create -f -
