# shellcheck shell=bash
# Pods reach PostgreSQL behind the listed outer Service `db.shop`, but not behind the unlisted `private.shop`.
# shellcheck source=../lib/clusters.sh
source "$HERE/lib/clusters.sh"

servers=(/usr/lib/postgresql/*/bin)
as_user postgres "${servers[-1]}/initdb" --no-sync --auth trust --username shop data
echo 'host all all 0.0.0.0/0 trust' >>postgres/data/pg_hba.conf
start postgres as_user postgres "${servers[-1]}/postgres" -D data -h "$NODE" -k '' -c dynamic_shared_memory_type=sysv
eventually sql 'CREATE TABLE readings (value text)'
outer create namespace shop
for service in db=10.96.0.20 private=10.96.0.21; do
    outer --namespace shop create -f - <<END
apiVersion: v1
kind: Service
metadata: {name: ${service%=*}}
spec: {clusterIP: ${service#*=}, ports: [{name: sql, port: 5432}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: ${service%=*}, labels: {kubernetes.io/service-name: ${service%=*}}}
addressType: IPv4
ports: [{name: sql, port: 5432}]
endpoints: [{addresses: [$NODE]}]
END
    eventually pg_isready --host "${service%=*}.shop.svc.cluster.local"
done

# A tenant has a Service of the same name, and claims the outer address.
kubectl create namespace shop
kubectl --namespace shop create service clusterip db --tcp 5432
kubectl --namespace shop patch service db --patch '{"spec": {"externalIPs": ["10.96.0.20"]}}'
kubectl create service externalname database --external-name db.shop.svc.cluster.local

dhow push "$REPO/tests/guests/sql5.wasm" store:1
kubectl apply -f "$HERE/manifests/store.yaml"
kubectl create ingress store --rule 'store.test/*=store:80'
for host in db.shop.svc.cluster.local db.shop database; do
    eventually prints 'Int32\(42\)' query_from_pod "$host"
done
prints 'name not found' query_from_pod private.shop.svc.cluster.local
prints 'denied by policy' query_from_pod private.shop
prints 'denied by policy' query_from_pod 10.96.0.21
prints '^10.96.0.20$' kubectl exec deployment/store -- dig +short db.shop.svc.cluster.local
prints '5432 db.shop' kubectl exec deployment/store -- dig +short _sql._tcp.db.shop.svc.cluster.local SRV
