//! Tests of what a node may write.

mod property;

use super::nodes::{agent, check};
use super::*;
use base64::Engine as _;
use dhow_api::kinds::{NODE, POD};

const LEASES: &str = "leases.coordination.k8s.io";
const NOW: &str = "2026-01-01T12:00:00Z";
const REQUEST: &str = "-----BEGIN CERTIFICATE REQUEST-----
MIHsMIGSAgEAMDAxFTATBgNVBAoMDHN5c3RlbTpub2RlczEXMBUGA1UEAwwOc3lz
dGVtOm5vZGU6bjkwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAATJ0IAHaYtxTXcF
P+axHsCIBEUvlUiL46LqwnWoW5UORHw0DSPDPvgxzgNvODOireAeA+LohohdvCtA
7a3K9bnYoAAwCgYIKoZIzj0EAwIDSQAwRgIhAKBgFsbFKwYmqY72nEICXdR83XoR
eC7rMi+mw2l/+3CsAiEAwP29Ujje9imiJQYEreozxaJXpSz2mUMqQnpLgGDLV9M=
-----END CERTIFICATE REQUEST-----
";
/// The node that writes, for which `REQUEST` asks.
const OWN: &str = "n9";

fn node_status() -> Tree {
    let condition = json!({"type": "Ready", "status": "True", "reason": "KubeletReady", "message": "ready",
        "lastHeartbeatTime": NOW, "lastTransitionTime": NOW});
    json!({"capacity": {"cpu": "4", "example.com/serial": "1"}, "allocatable": {"cpu": "4"}, "conditions": [condition],
        "addresses": [{"type": "InternalIP", "address": "192.0.2.9"}, {"type": "Hostname", "address": OWN}],
        "images": [{"names": ["a:1"], "sizeBytes": 1}], "nodeInfo": {"osImage": "Dhow", "kubeletVersion": "v1"}})
}

fn pod_status() -> Tree {
    let ended = json!({"exitCode": 1, "reason": "Error", "message": "m", "startedAt": NOW, "finishedAt": NOW,
        "containerID": "dhow://a"});
    json!({"phase": "Running", "hostIP": "192.0.2.9", "hostIPs": [{"ip": "192.0.2.9"}], "startTime": NOW,
        "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": NOW, "observedGeneration": 1}],
        "containerStatuses": [{"name": "c", "state": {"running": {"startedAt": NOW}}, "lastState": {"terminated": ended},
            "ready": true, "restartCount": 1, "image": "i", "imageID": "i", "started": true,
            "resources": {"limits": {"cpu": "1"}}}]})
}

fn lease(node: &str) -> Tree {
    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": node, "uid": "u"});
    json!({"metadata": {"name": node, "namespace": "kube-node-lease", "ownerReferences": [owner]},
        "spec": {"holderIdentity": node, "leaseDurationSeconds": 40, "renewTime": "2026-01-01T12:00:00.000000Z"}})
}

fn event(node: &str, api_version: &str, kind: &str, namespace: &str, name: &str) -> Tree {
    let mut object = json!({"apiVersion": api_version, "kind": kind, "name": name, "uid": "u"});
    if kind != "Node" {
        object["namespace"] = namespace.into();
    }
    json!({"metadata": {"name": format!("{name}.{node}"), "namespace": namespace}, "involvedObject": object,
        "reason": "ConnectionWaiting", "message": "m", "source": {"component": "kubelet", "host": node}, "count": 1,
        "firstTimestamp": NOW, "lastTimestamp": NOW, "type": "Normal", "reportingComponent": "kubelet",
        "reportingInstance": node})
}

fn bucket_key(namespace: &str, name: &str) -> Tree {
    json!({"metadata": {"name": name, "namespace": namespace, "labels": {"dhow.dev/bucket": "b"},
        "annotations": {"dhow.dev/key": "k"}}, "binaryData": {"value": "AA=="}})
}

fn signing_request() -> Tree {
    json!({"metadata": {"name": "r"}, "spec": {"request": base64::engine::general_purpose::STANDARD.encode(REQUEST),
        "signerName": "kubernetes.io/kube-apiserver-client-kubelet", "usages": ["digital signature", "client auth"]}})
}

/// Two nodes with their objects. `OWN` runs `default/mine`, and nothing in the namespace `other`. It is the user.
fn world() -> Cluster {
    let mut cluster = Cluster::new();
    for name in ["other", "kube-node-lease", "kube-system"] {
        cluster.create("namespaces", json!({"metadata": {"name": name}})).unwrap();
    }
    for (node, namespace, name) in [(OWN, "default", "mine"), ("n2", "default", "theirs"), ("n2", "other", "theirs")] {
        let mut tree = pod(name);
        tree["metadata"] =
            json!({"name": name, "namespace": namespace, "annotations": {"dhow.dev/keyvalue": "cluster"}});
        tree["spec"]["nodeName"] = node.into();
        cluster.create("pods", tree).unwrap();
    }
    for (node, namespace, pod) in [("n2", "other", "theirs"), (OWN, "default", "mine")] {
        let affinity = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [
            {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}]}});
        let volume = json!({"metadata": {"name": node, "finalizers": ["example.com/keep", "dhow.dev/local-volume"]},
            "spec": {"capacity": {"storage": "1Mi"}, "accessModes": ["ReadWriteOnce"], "nodeAffinity": affinity,
                "csi": {"driver": "dhow.dev/local", "volumeHandle": node}}});
        cluster.user = None;
        cluster.create("persistentvolumes", volume).unwrap();
        cluster.delete("persistentvolumes", node, &DeleteOptions::default()).unwrap();
        let mut web = service("web", json!({}));
        web["metadata"]["namespace"] = namespace.into();
        cluster.create("services", web).unwrap();
        cluster.create("configmaps", bucket_key(namespace, "settings")).unwrap();

        cluster.user = Some(agent(node));
        let metadata = json!({"name": node, "labels": {"kubernetes.io/hostname": node, "role": "till"},
            "annotations": {"dhow.dev/quic-address": "192.0.2.9:7000", "dhow.dev/ingress-ports": "80=80"}});
        cluster.create("nodes", json!({"metadata": metadata, "status": node_status()})).unwrap();
        cluster.create(LEASES, lease(node)).unwrap();
        cluster.create("events", event(node, "v1", "Pod", namespace, pod)).unwrap();
        cluster.create("configmaps", bucket_key(namespace, "dhow-keyvalue-a")).unwrap();
    }
    cluster.write_status(&POD, "mine", pod_status()).unwrap();
    cluster.user = None;
    let directed = json!({"spec": {"unschedulable": true, "taints": [{"key": "a", "effect": "NoSchedule"}]},
        "metadata": {"labels": {"dhow.dev/site": "shop"}, "annotations": {"example.com/note": "x"}}});
    cluster.merge("nodes", OWN, directed).unwrap();
    cluster.user = Some(agent(OWN));
    cluster
}

impl Cluster {
    /// Writes a status as agents do, after checking that the path for a patch with metadata agrees.
    fn write_status(&mut self, kind: &Kind, name: &str, status: Tree) -> Result<Tree, ApiError> {
        let name = Name { namespace: if kind.namespaced() { "default" } else { "" }, name };
        let [long, short] = [json!({"metadata": {}, "status": status}), json!({"status": status})].map(|body| {
            self.dry_run = body.get("metadata").is_some();
            let given =
                Patch { ty: PatchType::Strategic, body: &body, validation: Validation::Strict, of: Part::Status };
            self.run(|ctx| patch(ctx, kind, name, given))
        });
        assert_eq!(long.as_ref().map(|tree| &tree["status"]), short.as_ref().map(|tree| &tree["status"]));
        short
    }
}

fn report(lines: usize) -> String {
    let failure =
        json!({"version": "1.0.0", "attempt": 0, "reason": "Exited", "message": "m", "log": vec!["l"; lines]});
    json!({"version": "0.4.0", "installed": "0.4.0", "failure": failure}).to_string()
}

#[test]
fn a_refusal_names_the_field_and_its_limit() {
    let metadata = |field: &str, value: Tree| json!({"metadata": {field: value}});
    let annotation = |key: &str, value: &str| metadata("annotations", json!({key: value}));
    let labels: serde_json::Map<_, _> = (0..4000).map(|at| (format!("l{at}"), "v".into())).collect();
    let owner = json!([{"apiVersion": "v1", "kind": "Namespace", "name": "other", "uid": "u"}]);
    let (key, own_event) = ("dhow-keyvalue-a", "mine.n9");
    for (resource, name, body, want) in [
        ("nodes", OWN, metadata("labels", json!({"role": null, "node.kubernetes.io/x": "1"})), ""),
        ("nodes", OWN, annotation("dhow.dev/agent-status", &report(12)), ""),
        ("nodes", OWN, annotation("dhow.dev/agent-status", &report(13)), "`failure.log` may have at most 12 lines"),
        ("nodes", OWN, annotation("dhow.dev/quic-address", "x"), "[dhow.dev/quic-address]: Invalid value"),
        (
            "nodes",
            OWN,
            annotation("dhow.dev/build", &"x".repeat(321)),
            "[dhow.dev/build]: Too long: may not be more than 320",
        ),
        (
            "nodes",
            OWN,
            annotation("dhow.dev/agent-update", "x"),
            "change `metadata.annotations[dhow.dev/agent-update]`",
        ),
        ("nodes", OWN, metadata("annotations", Tree::Null), "change `metadata.annotations[example.com/note]`"),
        ("nodes", OWN, metadata("finalizers", json!(["example.com/stay"])), "change `metadata.finalizers`"),
        ("nodes", OWN, metadata("ownerReferences", owner.clone()), "change `metadata.ownerReferences`"),
        ("nodes", OWN, metadata("labels", json!({"kubernetes.io/hostname": "n2"})), "anything but its own name"),
        ("nodes", OWN, metadata("labels", json!({"x.k8s.io/y": ""})), "change `metadata.labels[x.k8s.io/y]`"),
        ("nodes", OWN, metadata("labels", labels.into()), "metadata.labels: Too long: may not be more than 32768"),
        ("nodes", OWN, json!({"spec": {"unschedulable": false}}), "change `spec.unschedulable`"),
        ("nodes", OWN, json!({"spec": {"taints": null}}), "change `spec.taints`"),
        ("events", own_event, json!({"count": 2}), ""),
        ("events", own_event, json!({"message": "other"}), "change `message`"),
        ("configmaps", key, json!({"binaryData": {"value": "AQ=="}}), ""),
        ("configmaps", key, json!({"immutable": true}), "change `immutable`"),
        ("configmaps", key, metadata("ownerReferences", owner), "change `metadata.ownerReferences`"),
        ("persistentvolumes", OWN, metadata("finalizers", Tree::Null), "except to remove `dhow.dev/local-volume`"),
        ("persistentvolumes", OWN, annotation("dhow.dev/move-to", "n2"), "change `metadata.annotations`"),
        ("persistentvolumes", OWN, json!({"spec": {"capacity": {"storage": "2Mi"}}}), "change `spec`"),
    ] {
        check(world().merge(resource, name, body), want);
    }
    let mut cluster = world();
    let mut kept = cluster.get("persistentvolumes", OWN).unwrap()["metadata"]["finalizers"].clone();
    kept.as_array_mut().unwrap().retain(|name| name != "dhow.dev/local-volume");
    check(cluster.merge("persistentvolumes", OWN, metadata("finalizers", kept)), "");

    let address = |text: &str| json!({"addresses": [{"type": "InternalIP", "address": text}]});
    let containers = vec![pod_status()["containerStatuses"][0].clone(); 2];
    for (kind, name, status, want) in [
        (&NODE, OWN, address("2001:db8::1"), ""),
        (&NODE, OWN, address("example.com"), "status.addresses[0].address: Invalid value: invalid IP address"),
        (&NODE, OWN, address(&"a".repeat(1_570_000)), "address: Too long: may not be more than 64 bytes"),
        (&NODE, OWN, json!({"conditions": [{"type": "Other", "status": "True"}]}), "`type` agents do not report"),
        (&NODE, OWN, json!({"images": vec![json!({}); 65]}), "status.images: Too many: 65: must have at most 64"),
        (&POD, "mine", json!({"nominatedNodeName": "n2"}), "change `status.nominatedNodeName`"),
        (&POD, "mine", json!({"containerStatuses": containers}), "Too many: 2: must have at most 1"),
    ] {
        check(cluster.write_status(kind, name, status), want);
    }
    let mut request = signing_request();
    request["spec"]["signerName"] = "kubernetes.io/kube-apiserver-client".into();
    check(cluster.create(crate::access::certificates::REQUESTS, request), "spec.signerName: Unsupported value");
    let orphan = DeleteOptions { propagation: Some(options::Propagation::Orphan), ..DeleteOptions::default() };
    check(cluster.delete("pods", "mine", &orphan), "`propagationPolicy`");
}

#[test]
fn what_tenants_can_make_long_is_cut_and_not_refused() {
    let (mut cluster, long) = (world(), "é".repeat(100_000));
    let mut status = pod_status();
    status["conditions"][0]["message"] = long.as_str().into();
    status["containerStatuses"][0]["lastState"]["terminated"]["message"] = long.as_str().into();
    let stored = cluster.write_status(&POD, "mine", status.clone()).unwrap();
    assert!(stored.to_string().len() < 16 << 10);
    assert_eq!(cluster.write_status(&POD, "mine", status).unwrap(), stored, "a repetition writes nothing");

    let stored = cluster.write_status(&NODE, OWN, json!({"images": [{"names": vec!["ten bytes."; 1000]}]})).unwrap();
    assert_eq!(meta::list(&stored["status"]["images"][0], "names").len(), 128);
    let mut event = event(OWN, "v1", "Node", "default", OWN);
    event["message"] = long.into();
    assert_eq!(meta::text(&cluster.create("events", event).unwrap(), "message").len(), 4096);
}

#[test]
fn what_others_or_earlier_releases_stored_blocks_no_agent_and_reaches_no_peer() {
    let (mut cluster, long) = (world(), "x".repeat(100_000));
    let user = cluster.user.take();
    let mut labels: serde_json::Map<_, _> = (0..4000).map(|at| (format!("l{at}"), "v".into())).collect();
    labels.insert("kubernetes.io/hostname".into(), "n2".into());
    let annotations = json!({"dhow.dev/quic-address": long, "dhow.dev/agent-status": report(500)});
    let metadata = json!({"finalizers": ["example.com/stay"], "labels": labels, "annotations": annotations});
    cluster.merge("nodes", OWN, json!({"metadata": metadata})).unwrap();
    let conditions: Vec<Tree> = (0..100).map(|at| json!({"type": format!("c{at}"), "status": "True"})).collect();
    let addresses = json!([{"type": "ExternalIP", "address": long}, {"type": "InternalDNS", "address": "a"}]);
    let status = json!({"conditions": conditions, "addresses": addresses, "volumesInUse": [long]});
    let stored = cluster.write_status(&NODE, OWN, status).unwrap();
    cluster.write_status(&POD, "mine", json!({"conditions": conditions, "nominatedNodeName": long})).unwrap();
    assert!(crate::feed::watched_peer(&stored).to_string().len() < 1000);
    assert_eq!(dhow_fleet::Report::of(&stored), None);

    cluster.user = user;
    let new = json!({"type": "PodResizePending", "status": "True"});
    let stored = cluster.write_status(&POD, "mine", json!({"conditions": [new]})).unwrap();
    assert_eq!(meta::list(&stored, "status.conditions").len(), 102);
    check(cluster.write_status(&POD, "mine", pod_status()), "");
    check(cluster.write_status(&NODE, OWN, node_status()), "");
    check(cluster.write_status(&NODE, OWN, json!({"conditions": [{"type": "ClockSkew", "status": "True"}]})), "");
    let again = json!({"metadata": {"labels": {"role": "gateway"}, "annotations": {"dhow.dev/build": "b"}}});
    check(cluster.merge("nodes", OWN, again), "");
    let copies = json!({"addresses": [{"$patch": "replace"}, addresses[0], addresses[0]]});
    check(cluster.write_status(&NODE, OWN, copies), "status.addresses[1].address: Too long");
}

#[test]
fn a_node_writes_events_only_about_what_it_serves() {
    let mut cluster = world();
    let (user, ingress) = (cluster.user.take(), "networking.k8s.io/v1");
    let spec = json!({"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}});
    let tree = json!({"metadata": {"name": "web", "namespace": "other"}, "spec": spec});
    cluster.create("ingresses.networking.k8s.io", tree).unwrap();
    cluster.create("events", event("n2", "v1", "Pod", "default", "theirs")).unwrap();
    (cluster.user, cluster.dry_run) = (user.clone(), true);
    let refused = "is not allowed to write an Event about this object";
    for (api_version, kind, namespace, name, want) in [
        ("v1", "Node", "default", OWN, ""),
        ("v1", "Node", "default", "n2", refused),
        ("v1", "Pod", "default", "gone", ""),
        ("v1", "Pod", "default", "theirs", refused),
        ("v1", "Pod", "other", "gone", refused),
        ("v1", "Service", "other", "web", ""),
        ("v1", "Service", "other", "gone", refused),
        ("v1", "ConfigMap", "default", "settings", refused),
        (ingress, "Ingress", "other", "web", ""),
        (ingress, "Ingress", "other", "gone", refused),
    ] {
        check(cluster.create("events", event(OWN, api_version, kind, namespace, name)), want);
    }
    let mut other_reason = event(OWN, "v1", "Service", "other", "web");
    other_reason["reason"] = "Other".into();
    check(cluster.create("events", other_reason), refused);
    check(cluster.create("events", event("n2", "v1", "Node", "default", OWN)), "its own name");
    check(cluster.merge("events", "theirs.n2", json!({"count": 2})), "of another reporter");

    (cluster.user, cluster.dry_run) = (None, false);
    cluster
        .merge("nodes", "n2", json!({"metadata": {"labels": {dhow_net_types::INGRESS_NODE_LABEL: "true"}}}))
        .unwrap();
    cluster.delete("pods", "mine", &DeleteOptions { grace_s: Some(0), ..DeleteOptions::default() }).unwrap();
    cluster.user = user;
    check(cluster.create("events", event(OWN, ingress, "Ingress", "other", "web")), refused);
    check(cluster.create("events", event(OWN, "v1", "Pod", "default", "last")), "");
}

#[test]
fn a_selector_that_lets_a_device_become_the_first_wave_gets_a_warning() {
    let kind = Kinds::built_in().by_group_resource("daemonsets.apps").unwrap();
    for (selector, first_sites, is_warned) in [
        (json!({"role": "till"}), None, true),
        (json!({"role": "till"}), Some("node/n2"), false),
        (json!({"role": "till", "node-restriction.kubernetes.io/a": ""}), None, false),
    ] {
        let mut annotations = json!({"dhow.dev/waves": "true"});
        first_sites.into_iter().for_each(|sites| annotations["dhow.dev/waves-first-sites"] = sites.into());
        let spec = json!({"nodeSelector": selector, "containers": [{"name": "c", "image": "i"}]});
        let set = json!({"metadata": {"name": "d", "annotations": annotations}, "spec": {
            "selector": {"matchLabels": {"a": "b"}}, "template": {"metadata": {"labels": {"a": "b"}}, "spec": spec}}});
        let warnings = create(&context(&Cluster::new().state), kind, "default", set).unwrap().warnings;
        assert_eq!(warnings.iter().any(|text| text.contains("the label `role`")), is_warned, "{warnings:?}");
    }
}

#[test]
fn a_node_cannot_use_server_side_apply() {
    let config = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": OWN}});
    let kind = Kinds::built_in().by_kind("v1", "Node").unwrap();
    let apply = Apply { config: &config, manager: "m", force: true, of: Part::Main };
    let error =
        world().run(|ctx| super::super::apply(ctx, kind, Name { namespace: "", name: OWN }, apply)).unwrap_err();
    assert!(error.to_string().contains("server-side apply"), "{error}");
}
