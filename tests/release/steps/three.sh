# shellcheck shell=bash
# Three control nodes form one cluster, which survives an upgrade, the loss of all Pods, and the loss of one claim.
# shellcheck source=../lib/clusters.sh
source "$HERE/lib/clusters.sh"

KUBECONFIG=$WORK/three.kubeconfig

# recovers ROUND: all members are back, and a new Pod starts from the stored Deployment and image.
recovers() {
    eventually outer --namespace three wait --for condition=Ready pod/dhow-control-{0,1,2}
    eventually has_members 3
    eventually kubectl set env deployment/hello-http "ROUND=$1"
    eventually kubectl rollout status --timeout 30s deployment/hello-http
    sample_answers three
}

helm --kubeconfig "$OUTER" --namespace dhow uninstall --ignore-not-found dhow
install_chart three --set control.replicas=3,agent.replicas=2,api.service.nodePort=30444
eventually has_members 3
deploy_sample
sample_answers three

chart three upgrade --reuse-values --set-string control.podAnnotations.round=1,agent.podAnnotations.round=1
recovers 1

# They return with new addresses.
outer --namespace three delete pod dhow-control-{0,1,2}
recovers 2

# The founder must join the others, and not found a second cluster.
outer --namespace three delete persistentvolumeclaim/data-dhow-control-0 pod/dhow-control-0
recovers 3
