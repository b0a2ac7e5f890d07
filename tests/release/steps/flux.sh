# shellcheck shell=bash
# Flux's apply library applies, checks health, corrects drift and prunes, with the kubeconfig that the chart writes for it.
# shellcheck source=../lib/clusters.sh
source "$HERE/lib/clusters.sh"

KUBECONFIG=$WORK/flux.kubeconfig
eventually save_kubeconfig dhow dhow-flux

# changes ARGUMENT...: runs `flux`, and prints in one sorted line what it did not find unchanged.
changes() {
    flux "$@" | sed '/ unchanged$/d' | sort | xargs
} 2>>logs/flux-differences.out

cat "$HERE"/manifests/gitops{,-pruned}.yaml >first.yaml
prints "^(\S+ created ?){$(grep -c ^kind: first.yaml)}\$" changes apply first.yaml
prints '^2$' kubectl --namespace apps get deployment web -o 'jsonpath={.status.availableReplicas}'
prints '^$' changes diff first.yaml
prints '^$' changes apply first.yaml

kubectl --namespace apps scale deployment web --replicas 1
kubectl --namespace apps patch configmap settings --patch '{"data": {"color": "red", "added": "manually"}}'
kubectl --namespace apps patch secret login --patch '{"stringData": {"password": "changed"}}'
kubectl --namespace apps delete note first
drift='ConfigMap/apps/settings configured Deployment/apps/web configured Note/apps/first created Secret/apps/login configured'
prints "^$drift\$" changes diff first.yaml
prints "^$drift\$" changes apply first.yaml
prints '^\{"color":"blue"\}$' kubectl --namespace apps get configmap settings -o 'jsonpath={.data}'
prints '^$' changes diff first.yaml

# A Job's template is immutable, so Flux has to recognize the refusal and replace the Job.
sed 's/print, "1"/print, "2"/' "$HERE/manifests/gitops.yaml" >second.yaml
flux apply second.yaml first.yaml >changes
grep -x 'Job/apps/migrate created' changes
prints "^$(grep -c ^kind: "$HERE/manifests/gitops-pruned.yaml")\$" grep -c ' deleted$' changes
eventually refuses NotFound kubectl --namespace apps get pod keeper-0
prints '^$' changes diff second.yaml

sed 's/hello-http:1.0/missing:1/; s/^  replicas: 2/&\n  progressDeadlineSeconds: 5/' second.yaml >broken.yaml
refuses "Deployment/apps/web status: 'Failed'" flux apply broken.yaml
flux apply /dev/null broken.yaml
refuses NotFound kubectl get namespace apps
