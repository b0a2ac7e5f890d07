# shellcheck shell=bash
# Helpers for the steps in the outer cluster. Plain `kubectl` and `dhow` talk to Dhow.
# shellcheck source=common.sh
source "$HERE/lib/common.sh"

OUTER=$WORK/outer.kubeconfig

outer() {
    kubectl --kubeconfig "$OUTER" "$@"
}

# chart NAMESPACE HELM_VERB [FLAG...]: installs or upgrades the release `dhow`, and waits for its Pods.
chart() {
    helm --kubeconfig "$OUTER" --namespace "$1" "$2" dhow "$WORK"/release/dhow-*.tgz "${@:3}"
    await_pods "$1"
}

await_pods() {
    outer --namespace "$1" rollout status --timeout 8m statefulset/dhow-{control,agent}
}

# install_chart NAMESPACE [FLAG...]: installs under the `restricted` level, and writes KUBECONFIG.
install_chart() {
    outer create namespace "$1"
    outer label namespace "$1" pod-security.kubernetes.io/enforce=restricted
    chart "$1" install --values "$HERE/manifests/values.yaml" "${@:2}"
    eventually save_kubeconfig "$1" dhow-admin
    eventually kubectl wait --for condition=Ready node/dhow-agent-0
}

# save_kubeconfig NAMESPACE SECRET
save_kubeconfig() {
    outer --namespace "$1" get secret "$2" -o 'jsonpath={.data.value}' | base64 --decode >"$KUBECONFIG" &&
        test -s "$KUBECONFIG"
}

deploy_sample() {
    dhow push "$REPO/samples/hello-http/hello-http.wasm" hello-http:1.0
    kubectl apply -f "$REPO/samples/hello-http/hello-http.yaml"
    kubectl create ingress hello --rule 'hello.test/*=hello-http:80'
}

# ingress NAMESPACE HOST PATH [CURL_FLAG...]: sends a request through the chart's Service.
ingress() {
    curl --silent --show-error --max-time 20 --header "Host: $2" "http://dhow-ingress.$1.svc.cluster.local$3" "${@:4}"
}

# sample_answers NAMESPACE
sample_answers() {
    eventually prints '^Hello from hello-http-' ingress "$1" hello.test /
}

# query_from_pod HOST: has a Pod in Dhow ask PostgreSQL for 6 * 7.
query_from_pod() {
    ingress dhow store.test /pg4 --header "address: host=$1 user=shop dbname=postgres sslmode=disable" \
        --data 'query SELECT 6 * 7'
}

sql() {
    psql --host "$NODE" --username shop --dbname postgres --no-align --tuples-only --command "$1"
}

# no_restarts NAMESPACE
no_restarts() {
    prints '^0( 0)*$' outer --namespace "$1" get pods -o 'jsonpath={..restartCount}'
}

# has_members COUNT
has_members() {
    prints "^$1\$" grep -cE '^dhow-control-.*(leader|voter)' <(dhow member list)
}
