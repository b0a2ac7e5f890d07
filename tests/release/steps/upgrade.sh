# shellcheck shell=bash
# `helm upgrade` replaces all Pods, changes the outer Services, and grows to three control nodes. The data stays.
# shellcheck source=../lib/clusters.sh
source "$HERE/lib/clusters.sh"

image=$(outer --namespace dhow get pod dhow-agent-0 -o 'jsonpath={.spec.containers[0].image}')
ctr --namespace k8s.io images tag --force "docker.io/library/$image" "docker.io/next/$image"
chart dhow upgrade --reuse-values --set image.repository=next/dhow --set 'outerServices={private.shop}'
prints '^(next/dhow:\S+ ?){2}$' outer --namespace dhow get pods -o 'jsonpath={..spec.containers[0].image}'
sample_answers dhow
eventually prints 'Int32\(42\)' query_from_pod private.shop.svc.cluster.local
prints 'denied by policy' query_from_pod 10.96.0.20

refuses replicas helm --kubeconfig "$OUTER" --namespace dhow upgrade dhow release/dhow-*.tgz --reuse-values --set control.replicas=2
chart dhow upgrade --reuse-values --set control.replicas=3 --set 'outerServices={db.shop}'
eventually has_members 3
sample_answers dhow
if kubectl get node board; then
    arrives() {
        ip netns exec device mosquitto_pub --host 198.51.100.2 --topic readings --message upgraded &&
            prints upgraded sql 'SELECT value FROM readings'
    }
    eventually arrives
    # The device has one address for three control nodes, and any of them may get a request.
    for _ in {1..6}; do eventually prints 'status 200' kubectl logs forward; done
fi
no_restarts dhow
