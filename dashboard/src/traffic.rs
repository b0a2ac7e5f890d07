//! Builds the traffic map from the nodes' counters, the routes into the cluster and the network policies.

mod counters;
mod routes;

use crate::nodes;
use crate::pod_row::workload;
use crate::response::{Failure, without_nulls};
use crate::scopes::Scopes;
use crate::server::Shared;
use crate::watch::take_list;
use counters::{Counter, Pair, Series, Totals, Window, Workload};
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_client::{Client, resource_path};
use dhow_tasks::now;
use routes::Route;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::Mutex;

/// Minimum time between two readings of the nodes, however many pages ask.
const SAMPLE_INTERVAL_MS: u64 = 1_000;

/// The labels of each workload's Pods.
type Labels<'a> = BTreeMap<Workload, BTreeSet<&'a [(String, String)]>>;

/// The nodes are read only while a page shows the map.
#[derive(Default)]
pub(crate) struct Traffic(Scopes<Mutex<(Window, Option<String>)>>);

/// The response of `/dhow/v1/traffic`.
#[derive(serde::Deserialize)]
struct Gathered {
    nodes: BTreeMap<String, Vec<Series>>,
    missing: Vec<String>,
}

impl Traffic {
    /// Returns `Traffic` of `protocol.ts`.
    pub(crate) async fn map(&self, shared: &Shared, namespace: Option<&str>) -> Result<Tree, Failure> {
        let (totals, notice) = self.totals(&shared.client, namespace).await?;
        let cached = shared.pods.all();
        // A caller who may not watch all Pods is taken to be limited to the namespace.
        let scope = namespace.filter(|_| cached.is_none());
        let list = |group: &str, plural: &str| {
            let path = resource_path(group, "v1", plural, scope, None);
            let accept = if plural == "pods" { nodes::METADATA_LIST } else { "application/json" };
            // A resource that is not installed, or that the caller may not list, only leaves out names.
            async move { take_list(&mut shared.client.get_as(&path, accept).await.unwrap_or_default(), "items") }
        };
        let (services, ingresses, http_routes, grpc_routes, policies) = tokio::join!(
            list("", "services"),
            list("networking.k8s.io", "ingresses"),
            list("gateway.networking.k8s.io", "httproutes"),
            list("gateway.networking.k8s.io", "grpcroutes"),
            list("networking.k8s.io", "networkpolicies"),
        );
        let listed = if cached.is_none() { list("", "pods").await } else { Vec::new() };
        let listed: Vec<_> = listed.iter().map(workload_and_labels).collect();
        let mut labels = Labels::new();
        for pod in cached.iter().flat_map(BTreeMap::values) {
            labels.entry((pod.namespace.clone(), pod.workload.clone())).or_default().insert(&pod.labels);
        }
        for (workload, own) in &listed {
            labels.entry(workload.clone()).or_default().insert(own);
        }
        let routes = routes::find(&ingresses, &[http_routes, grpc_routes].concat(), &services, &labels);
        let mut map = Map { routes: &routes, policies: &policies, labels: &labels, namespace }.draw(&totals);
        map["notice"] = notice.into();
        Ok(without_nulls(map))
    }

    async fn totals(&self, client: &Client, namespace: Option<&str>) -> Result<(Totals, Option<String>), Failure> {
        let scope = self.0.get(namespace);
        // Held while the nodes are read, so that concurrent requests share one reading.
        let (window, notice) = &mut *scope.lock().await;
        // The first view takes two readings, to have rates at once.
        for is_second in [false, true] {
            if is_second && window.totals().window_ms == 0 {
                tokio::time::sleep(Duration::from_millis(SAMPLE_INTERVAL_MS)).await;
            } else if is_second || window.age_ms(now()) < SAMPLE_INTERVAL_MS {
                continue;
            }
            let Gathered { nodes: by_node, missing } = nodes::gathered(client, "traffic", namespace).await?;
            window.record(now(), by_node.into_iter().map(|(node, series)| (node, counters::read(&series))).collect());
            *notice = nodes::notice(&missing);
        }
        Ok((window.totals(), notice.clone()))
    }
}

fn workload_and_labels(pod: &Tree) -> (Workload, Vec<(String, String)>) {
    let labels = meta::labels(pod).map(|(key, value)| (key.to_owned(), value.to_owned()));
    ((meta::namespace(pod).to_owned(), workload(pod)), labels.collect())
}

struct Map<'a> {
    routes: &'a [Route],
    policies: &'a [Tree],
    labels: &'a Labels<'a>,
    namespace: Option<&'a str>,
}

impl Map<'_> {
    fn draw(&self, totals: &Totals) -> Tree {
        let idle = BTreeMap::new();
        let mut pairs: BTreeMap<Pair, _> = totals.pairs.iter().map(|(pair, counts)| (pair.clone(), counts)).collect();
        pairs.retain(|_, counts| counts.keys().any(|counter| !matches!(counter, Counter::ProxyErrors(_))));
        // A route is shown before its first request.
        for workload in self.routes.iter().flat_map(|route| &route.workloads) {
            pairs.entry(((String::new(), "ingress".to_owned()), workload.clone())).or_insert(&idle);
        }
        let mut calls: Vec<_> = totals
            .pairs
            .iter()
            .filter_map(|(pair, counts)| self.proxy_errors(pair, counts, totals.window_ms))
            .collect();
        let failing: Vec<Tree> = calls.iter().map(|(ends, _)| ends[0]["id"].clone()).collect();
        for (pair, counts) in pairs.iter().filter(|(pair, counts)| self.shows(pair, counts)) {
            let ends = [self.node(&pair.0, &pair.1), self.node(&pair.1, &pair.1)];
            // A route whose requests reach no Pod is not idle.
            if failing.contains(&ends[0]["id"]) && !counts.values().any(|count| count.recent > 0.0) {
                continue;
            }
            let mut edge = counters::rates(counts, totals.window_ms);
            edge["denied"] = counts.iter().filter_map(|(counter, count)| self.denial(pair, counter, count)).collect();
            calls.push((ends, edge));
        }
        let mut nodes = BTreeMap::new();
        let mut edges = Vec::new();
        for (ends, mut edge) in calls {
            (edge["source"], edge["destination"]) = (ends[0]["id"].clone(), ends[1]["id"].clone());
            edges.push(without_nulls(edge));
            nodes.extend(ends.map(|node| (meta::text(&node, "id").to_owned(), node)));
        }
        json!({"windowMs": totals.window_ms, "nodes": nodes.into_values().collect::<Vec<_>>(), "edges": edges})
    }

    /// Returns the ends and the edge of the recent requests that the proxy could not pass from a route to its Service.
    fn proxy_errors(
        &self,
        (route, (namespace, name)): &Pair,
        counts: &BTreeMap<Counter, counters::Count>,
        window_ms: u64,
    ) -> Option<([Tree; 2], Tree)> {
        let mut reasons = Vec::new();
        let mut rate = 0.0;
        for (counter, count) in counts.iter().filter(|(_, count)| count.recent > 0.0) {
            if let Counter::ProxyErrors(reason) = counter {
                reasons.push(reason);
                rate += count.recent * 1e3 / window_ms.max(1) as f64;
            }
        }
        if reasons.is_empty() {
            return None;
        }
        let service = if name.is_empty() {
            json!({"id": "no-backend", "kind": "proxy", "name": "No backend"})
        } else {
            json!({"id": format!("service/{namespace}/{name}"), "kind": "service", "namespace": namespace, "name": name})
        };
        let edge = json!({"requests": rate, "errors": rate, "connections": 0, "bytes": 0, "denied": [], "proxyErrors": reasons});
        Some(([routes::named(self.routes, route), service], edge))
    }

    /// Nodes keep counters after a workload is deleted, so an idle edge is shown only while both its ends exist.
    fn shows(&self, (source, destination): &Pair, counts: &BTreeMap<Counter, counters::Count>) -> bool {
        let is_dns = |end: &Workload| end.0 == "kube-system" && end.1 == "kube-dns";
        let exists = |end: &Workload| end.0.is_empty() || is_dns(end) || self.labels.contains_key(end);
        let is_active = counts.values().any(|count| count.recent > 0.0);
        self.namespace.is_none_or(|namespace| source.0 == namespace || destination.0 == namespace)
            && (is_active || (exists(source) && exists(destination)))
    }

    fn node(&self, (namespace, name): &Workload, destination: &Workload) -> Tree {
        let kind = match name.as_str() {
            _ if !namespace.is_empty() => {
                let id = format!("workload/{namespace}/{name}");
                return json!({"id": id, "kind": "workload", "namespace": namespace, "name": name});
            }
            "ingress" => return routes::node(self.routes, destination),
            kind @ ("node" | "outside") => kind,
            _ => "other",
        };
        json!({"id": name, "kind": kind, "name": name})
    }

    fn denial(&self, (source, destination): &Pair, counter: &Counter, count: &counters::Count) -> Option<Tree> {
        let Counter::Denied { direction, port } = counter else { return None };
        let (guarded, policy_type) = if direction == "egress" { (source, "Egress") } else { (destination, "Ingress") };
        let applies = |policy: &&Tree| {
            let selects = |selector: LabelSelector| {
                self.labels.get(guarded).is_some_and(|all| all.iter().any(|labels| selector.matches_labels(labels)))
            };
            meta::namespace(policy) == guarded.0
                && meta::list(policy, "spec.policyTypes").iter().any(|own| own == policy_type)
                && match meta::at(policy, "spec.podSelector") {
                    Some(selector) => LabelSelector::from_tree(selector).is_ok_and(selects),
                    None => true,
                }
        };
        let policies: Vec<&str> = self.policies.iter().filter(applies).map(meta::name).collect();
        let total = count.total as u64;
        let recent = count.recent as u64;
        let (port, protocol) = port.clone().unzip();
        Some(without_nulls(json!({
            "direction": direction, "port": port, "protocol": protocol,
            "total": total, "recent": recent, "lastMs": count.last_ms, "policies": policies,
        })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_types::Time;

    #[test]
    fn the_map_names_routes_and_policies_and_forgets_deleted_workloads() {
        let app = |name: &str| vec![("app".to_owned(), name.to_owned())];
        let pods = [("a", "web", app("web")), ("b", "api", app("api")), ("b", "db", app("db"))];
        let labels: Labels<'_> = (pods.iter())
            .map(|(namespace, name, labels)| ((namespace.to_string(), name.to_string()), BTreeSet::from([&labels[..]])))
            .collect();
        let object = |namespace, name, spec| json!({"metadata": {"namespace": namespace, "name": name}, "spec": spec});
        let services = [object("b", "api", json!({"selector": {"app": "api"}})), object("b", "external", json!({}))];
        let rules =
            json!([{"backendRefs": [{"namespace": "b", "name": "api"}, {"namespace": "b", "name": "external"}]}]);
        let route = |name, kind| object("a", name, json!({"parentRefs": [{"kind": kind}], "rules": rules}));
        let routes = routes::find(&[], &[route("public", "Gateway"), route("mesh", "Service")], &services, &labels);
        let policy = |namespace, name, app, direction| {
            object(namespace, name, json!({"podSelector": {"matchLabels": {"app": app}}, "policyTypes": [direction]}))
        };
        let policies = [
            policy("a", "out", "web", "Egress"),
            policy("a", "in", "web", "Ingress"),
            policy("a", "other-pods", "db", "Egress"),
            policy("b", "other-namespace", "web", "Egress"),
        ];
        let denied = |source| {
            let ends = format!(r#"source_namespace="a",source_workload="{source}",destination_namespace="b""#);
            let rest = r#"destination_workload="db",direction="egress",port="5",protocol="UDP""#;
            format!("dhow_traffic_denied_total{{{ends},{rest}}} 2.0")
        };
        let mut window = Window::default();
        let page = [denied("web"), denied("deleted")].join("\n");
        window.record(Time::from_ms(0), BTreeMap::from([("n1".to_owned(), counters::parse(page.as_bytes()))]));
        let edges = |namespace| -> Tree {
            let map = Map { routes: &routes, policies: &policies, labels: &labels, namespace }.draw(&window.totals());
            meta::list(&map, "edges").iter().map(|it| json!([it["source"], it["destination"], it["denied"]])).collect()
        };
        let denial =
            json!({"direction": "egress", "port": 5, "protocol": "UDP", "total": 2, "recent": 0, "policies": ["out"]});
        let denied = json!(["workload/a/web", "workload/b/db", [denial]]);
        assert_eq!(edges(None), json!([["route/a/public", "workload/b/api", []], denied]));
        assert_eq!(edges(Some("a")), json!([denied]));
    }
}
