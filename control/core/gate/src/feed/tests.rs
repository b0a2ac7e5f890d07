mod hosts;

use super::*;
use dhow_api::Tree;
use dhow_api::feed::{Mirror, frame};
use dhow_types::{Revision, Rng};
use serde_json::json;

const INGRESSES: &str = "ingresses.networking.k8s.io";
const NODE_NAMES: [&str; 4] = ["a1", "a2", "b1", "core"];

/// Two sites, `a` and `b`, and a node without one.
#[derive(Default)]
struct Cluster {
    catalog: Catalog,
    objects: BTreeMap<Key, Arc<Object>>,
    now: i64,
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self::default();
        for (node, site) in NODE_NAMES.into_iter().zip(["a", "a", "b", "unknown"]) {
            cluster.put(NODES, node, json!({"metadata": {"labels": {site::LABEL: site}}}));
        }
        cluster.put(site::RESOURCE, "a", json!({"spec": {"sharedServices": ["hq/prices"]}}));
        cluster.put(site::RESOURCE, "b", json!({}));
        for name in ["shop", "hq", "other", "kube-system", "monitoring"] {
            cluster.put(NAMESPACES, name, json!({"metadata": {"labels": {"team": name}}}));
        }
        for name in ["shop/web", "shop/db", "hq/prices", "hq/payroll", "other/web", "default/kubernetes"] {
            cluster.put(SERVICES, name, json!({"spec": {"selector": {"app": name.split_once('/').unwrap().1}}}));
        }
        cluster.put(PODS, "shop/web-1", pod("a1", "web"));
        cluster
    }

    /// Stores an object, or deletes it for null.
    fn put(&mut self, resource: &str, name: &str, mut tree: Tree) {
        let (namespace, short) = name.split_once('/').unwrap_or(("", name));
        let key = Key::new(resource, namespace, short);
        let new = (!tree.is_null()).then(|| {
            for (field, value) in [("name", short), ("namespace", namespace), ("uid", name)] {
                tree["metadata"][field] = value.into();
            }
            Arc::new(Object::restore(key.clone(), Revision(1), tree.to_string().into()).unwrap())
        });
        let old = self.objects.remove(&key);
        self.catalog.apply(&Kinds::built_in().clone(), old.as_ref(), new.as_ref());
        self.objects.extend(new.map(|new| (key, new)));
    }

    fn lines(&mut self, node: &str) -> Option<Vec<Line>> {
        self.catalog.lines(node, Time::from_secs(self.now))
    }

    fn objects(&mut self, node: &str, plural: &str) -> Vec<(String, Tree)> {
        let mut mirror = Mirror::default();
        mirror.apply(&frame(&[], &self.lines(node).unwrap()).unwrap()[4..]).unwrap();
        mirror.objects(plural).map(|(key, json)| (key.clone(), serde_json::from_str(json).unwrap())).collect()
    }

    fn keys(&mut self, node: &str, plural: &str) -> String {
        self.objects(node, plural).into_iter().map(|(key, _)| key).collect::<Vec<_>>().join(" ")
    }

    fn endpoints(&mut self, node: &str) -> String {
        let slices = self.objects(node, "endpointslices");
        let all = slices.iter().flat_map(|(_, slice)| slice["endpoints"].as_array().unwrap());
        all.map(|endpoint| endpoint["addresses"][0].as_str().unwrap()).collect::<Vec<_>>().join(" ")
    }
}

fn pod(node: &str, app: &str) -> Tree {
    json!({"metadata": {"labels": {"app": app}}, "spec": {"nodeName": node}})
}

fn slice(service: &str, nodes: &[&str]) -> Tree {
    let endpoint = |node: &&str| json!({"addresses": [format!("{service}@{node}")], "nodeName": node});
    json!({"metadata": {"labels": {SERVICE_NAME: service}}, "endpoints": nodes.iter().map(endpoint).collect::<Vec<_>>()})
}

fn volume(handle: &str, members: &[&str]) -> Tree {
    let record = json!({
        "version": 1, "epoch": 1, "primary": members[0], "members": members, "inSync": members, "minCopies": 1, "created": true,
    });
    json!({
        "metadata": {"annotations": {"dhow.dev/replication": record.to_string()}},
        "spec": {"csi": {"driver": "dhow.dev/replicated", "volumeHandle": handle}},
    })
}

#[test]
fn a_site_learns_only_what_it_needs() {
    let mut cluster = Cluster::new();
    cluster.put(PODS, "other/web-1", pod("b1", "web"));
    cluster.put(SLICES, "shop/web-1", slice("web", &NODE_NAMES));
    cluster.put(SLICES, "hq/prices-1", slice("prices", &["b1", "core"]));
    for namespace in ["shop", "other"] {
        let from = json!([{"namespaceSelector": {"matchLabels": {"team": "monitoring"}}}, {"namespaceSelector": {}}]);
        cluster.put(POLICIES, &format!("{namespace}/p"), json!({"spec": {"ingress": [{"from": from}]}}));
        cluster.put(INGRESSES, &format!("{namespace}/i"), json!({"spec": {}}));
    }
    for (plural, expected) in [
        ("nodes", "/a1 /a2 /core"),
        ("namespaces", "/hq /kube-system /monitoring /shop"),
        ("services", "default/kubernetes hq/prices shop/web"),
        ("networkpolicies", "shop/p"),
        ("ingresses", "shop/i"),
        ("pods", ""),
    ] {
        assert_eq!(cluster.keys("a2", plural), expected);
    }
    let workloads: Vec<Tree> = cluster.objects("a2", "workloads").into_iter().map(|(_, workload)| workload).collect();
    assert_eq!(workloads, [json!({"node": "a1", "namespace": "shop", "serviceAccount": "", "labels": {"app": "web"}})]);
    assert_eq!(cluster.endpoints("a2"), "prices@core web@a1 web@a2");
    assert_eq!(cluster.keys("a1", "pods"), "shop/web-1");
    assert_eq!(cluster.lines("core"), None, "its label names no Site");

    let mut borrower = pod("a1", "web");
    borrower["spec"]["containers"] = json!([{"image": "other/web:1"}]);
    cluster.put(PODS, "shop/web-1", borrower);
    assert!(cluster.keys("a1", "namespaces").contains("/other"), "the agent checks the isolation of an image's owner");

    cluster.put(PODS, "shop/web-1", Tree::Null);
    assert_eq!(cluster.keys("a2", "ingresses"), "shop/i", "a restart closes no port");
    cluster.now = 15 * 60;
    cluster.put(PODS, "hq/job", pod("a1", "job"));
    assert_eq!(cluster.keys("a2", "services"), "default/kubernetes hq/prices");
}

#[test]
fn changes_elsewhere_and_of_unused_fields_wake_no_node() {
    let mut cluster = Cluster::new();
    cluster.put(SLICES, "shop/web-1", slice("web", &["a1", "b1"]));
    cluster.put(INGRESSES, "shop/i", json!({"spec": {}}));
    let before = cluster.lines("a1");
    cluster.catalog.take_affected();
    let points = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}});
    let applied = json!({"annotations": {"kubectl.kubernetes.io/last-applied-configuration": "{}"}});
    for (resource, name, tree) in [
        (PODS, "shop/web-2", pod("b1", "web")),
        (PODS, "shop/db-1", pod("b1", "db")),
        (SLICES, "shop/web-1", slice("web", &["b1", "b1", "a1"])),
        (SLICES, "shop/web-2", slice("web", &["b1"])),
        (SLICES, "hq/prices-1", slice("prices", &["b1"])),
        (SERVICES, "shop/cache", json!({"spec": {"selector": {"app": "cache"}}})),
        (SERVICES, "shop/web", json!({"metadata": applied, "spec": {"selector": {"app": "web"}}, "status": points})),
        (INGRESSES, "shop/i", json!({"spec": {}, "status": points})),
        (POLICIES, "other/p", json!({"spec": {}})),
        (VOLUMES, "v", volume("v", &["b1"])),
        (NODES, "b2", json!({"metadata": {"labels": {site::LABEL: "b"}}})),
        (NODES, "a1", json!({"metadata": {"labels": {site::LABEL: "a"}}, "status": {"images": [{}]}})),
    ] {
        cluster.put(resource, name, tree);
        assert!(!cluster.catalog.take_affected().contains("a1"), "{resource} {name}");
    }
    cluster.put(SLICES, "shop/web-1", Tree::Null);
    cluster.put(SLICES, "shop/web-2", slice("web", &["b1", "a1"]));
    assert_eq!(cluster.lines("a1"), before, "the packing of slices does not matter");
}

#[test]
fn a_node_hears_of_a_volume_that_it_was_dropped_from() {
    let mut cluster = Cluster::new();
    cluster.put(VOLUMES, "v", volume("dir", &["a1", "b1"]));
    assert_eq!(cluster.keys("a1", "nodes"), "/a1 /a2 /b1 /core", "copies reach each other across sites");
    cluster.put(VOLUMES, "v", volume("dir", &["b1"]));
    assert_eq!(["a1", "a2"].map(|node| cluster.keys(node, "persistentvolumes")), ["v", ""]);
    cluster.catalog.hold("a2", vec!["dir".to_owned()]);
    assert_eq!(cluster.keys("a2", "persistentvolumes"), "v");
}

#[test]
fn too_many_selectors_or_label_sets_select_everything() {
    let mut cluster = Cluster::new();
    let peer = json!({"namespaceSelector": {"matchLabels": {"team": "none"}}});
    for (count, is_all) in [(view::SELECTORS_MAX, false), (view::SELECTORS_MAX + 1, true)] {
        cluster.put(POLICIES, "shop/p", json!({"spec": {"ingress": [{"from": vec![&peer; count]}]}}));
        assert_eq!(cluster.keys("a1", "namespaces").contains("/other"), is_all);
    }
    for number in 0..view::LABEL_SETS_MAX {
        assert!(number % 51 != 0 || !cluster.keys("a2", "services").contains("shop/db"));
        cluster.put(PODS, &format!("shop/job-{number}"), pod("a1", &number.to_string()));
    }
    assert!(cluster.keys("a2", "services").contains("shop/db"));
}

#[test]
fn selectors_that_are_costly_to_match_select_everything() {
    let mut cluster = Cluster::new();
    for (count, is_all) in [(view::TERMS_MAX, false), (view::TERMS_MAX + 1, true)] {
        let selector = json!({"matchExpressions": [{"key": "team", "operator": "In", "values": vec!["x"; count]}]});
        cluster.put(POLICIES, "shop/p", json!({"spec": {"ingress": [{"from": [{"namespaceSelector": selector}]}]}}));
        assert_eq!(cluster.keys("a1", "namespaces").contains("/other"), is_all);
    }
    let labels = |count: usize, value: &str| (0..count).map(|at| (format!("k{at}"), value)).collect::<Tree>();
    cluster.put(PODS, "shop/large", json!({"metadata": {"labels": labels(1000, "a")}, "spec": {"nodeName": "a1"}}));
    for (count, is_all) in [(10, false), (view::COMPARISONS_MAX / 1000, true)] {
        cluster.put(SERVICES, "shop/large", json!({"spec": {"selector": labels(count, "b")}}));
        let services = cluster.keys("a2", "services");
        assert_eq!((services.contains("shop/db"), services.contains("hq/payroll")), (is_all, false));
    }
}

#[test]
fn an_unvalidated_site_does_not_break_its_feed() {
    let mut cluster = Cluster::new();
    cluster.put(site::RESOURCE, "a", json!({"spec": {"sharedServices": ["x\ny/z", "/", "hq/prices"]}}));
    assert_eq!(cluster.keys("a1", "scopes"), "hq shop");
}

/// Compares the cached views, which are read only for affected nodes, with views that are computed again.
#[test]
fn every_node_whose_lines_change_is_reported() {
    for seed in 0..20 {
        let (mut cluster, mut rng) = (Cluster::new(), Rng::new(seed));
        let mut sent = NODE_NAMES.map(|node| cluster.lines(node));
        for step in 0..100 {
            let mut one = |all: &[&'static str]| all[rng.below(all.len() as u64) as usize];
            let (node, other, app) = (one(&NODE_NAMES), one(&NODE_NAMES), one(&["web", "db", "prices"]));
            let (namespace, site) = (one(&["shop", "hq", "other"]), one(&["a", "b", "unknown"]));
            let name = format!("{namespace}/{}", one(&["web", "db", "prices"]));
            let resource =
                one(&[PODS, SLICES, SERVICES, POLICIES, INGRESSES, NAMESPACES, NODES, VOLUMES, site::RESOURCE]);
            let host = one(&["a.example", "b.example", "*.example", "*.a.example", ""]);
            let (name, tree) = match resource {
                INGRESSES => (&*name, json!({"spec": {"rules": [{"host": host, "http": {}}]}})),
                PODS => (&*name, pod(node, app)),
                SLICES => (&*name, slice(app, &[node, other])),
                SERVICES => (&*name, json!({"spec": {"selector": {"app": app}, "type": site}})),
                NAMESPACES => (namespace, json!({"metadata": {"labels": {"team": app}}})),
                NODES => (node, json!({"metadata": {"labels": {site::LABEL: site}}, "spec": {"podCIDR": app}})),
                VOLUMES => (app, volume(app, &[node, other])),
                site::RESOURCE => (site, json!({"spec": {"sharedServices": [name]}})),
                _ => (
                    &*name,
                    json!({"spec": {"ingress": [{"from": [{"namespaceSelector": {"matchLabels": {"team": app}}}]}]}}),
                ),
            };
            cluster.put(resource, name, if one(&["", "", "", "delete"]).is_empty() { tree } else { Tree::Null });
            let affected = cluster.catalog.take_affected();
            for (node, sent) in NODE_NAMES.into_iter().zip(&mut sent) {
                // A node without a site has no feed to wake.
                if affected.contains(node) || sent.is_none() {
                    *sent = cluster.lines(node);
                }
            }
            cluster.catalog.sites.values_mut().for_each(|site| site.view = None);
            assert_eq!(NODE_NAMES.map(|node| cluster.lines(node)), sent, "seed {seed}, step {step}: {resource} {name}");
        }
    }
}
