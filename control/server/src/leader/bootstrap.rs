//! Creates the default objects of a cluster: the token signing key, the namespaces, the Service `kubernetes` and its
//! ServiceCIDR, two StorageClasses, an IngressClass, the Gateway API's kinds and SpinApp, the system PriorityClasses and
//! the default roles.

use crate::access::token_keys;
use crate::aggregation;
use crate::clock::now;
use crate::leader::{Leader, definitions};
use crate::membership::encryption;
use crate::membership::member::Member;
use dhow_api::kinds::{ENDPOINT_SLICE, Kinds, system_priority_classes};
use dhow_api::status::{ApiError, Reason};
use dhow_api::{Tree, meta};
use dhow_gate::fairness::{default_flows, refresh_default_flow};
use dhow_gate::options::DeleteOptions;
use dhow_gate::rbac::refresh_default_role;
use dhow_gate::write::{self as plan, Name, Part};
use dhow_net_types::claims::SETTINGS_NAMESPACE;
use dhow_runtime_contract::MqttHome;
use dhow_state::Key;
use dhow_tasks::boxed;
use futures_util::future::try_join_all;
use serde_json::json;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use tokio::task::JoinSet;
use tokio::try_join;

/// The Service that leads to the API.
const SERVICE: &str = "kubernetes";
/// The namespaces, in the order in which they are made.
const NAMESPACES: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];

/// Makes what is missing, but for the Service: see [`ensure_service`]. What does not need each other is made side by side, and
/// shares the store's group commits.
pub(crate) async fn ensure(leader: &Arc<Leader>) -> Result<(), ApiError> {
    // Before the namespaces: a cluster with those and no record has the default ranges.
    let ranges = leader.membership.ranges.record(&leader.store.replica.state());
    if let Some(op) = ranges {
        leader.store.write_raw(dhow_state::Txn::one(op)).await?;
    }
    // In a task of their own, for another processor: they cost as much as all the others.
    let mut definitions = JoinSet::new();
    definitions.spawn(boxed(define_kinds(leader.clone())));
    let namespaces = try_join_all(NAMESPACES.map(|name| create_missing(leader, namespace(name))));
    try_join!(
        token_keys::ensure(&leader.access),
        aggregation::ensure_identity(&leader.aggregation),
        encryption::ensure(&leader.membership),
        namespaces
    )?;
    let roles = dhow_gate::rbac::default_roles().into_iter().map(|tree| (tree, refresh_default_role as Refresh));
    let flows = default_flows().map(|tree| (tree, refresh_default_flow as Refresh));
    let classes = system_priority_classes()
        .chain([ingress_class(), local_class(), replicated_class()])
        .map(|tree| (tree, keep as Refresh));
    let renewed = try_join_all(classes.chain(roles).chain(flows).map(|(tree, refresh)| renew(leader, tree, refresh)));
    let kinds = async {
        // A cluster is of use without them.
        if let Some(Ok(Err(error))) = definitions.join_next().await
            // Otherwise the next leader creates them.
            && leader.store.is_leader()
        {
            leader.store.health.duties.note_loss("creating the default CustomResourceDefinitions", &error.message);
        }
        Ok(())
    };
    try_join!(
        renewed,
        kinds,
        publish_service_range(leader),
        super::ranges::publish(leader),
        publish_authentication(leader)
    )
    .map(drop)
}

fn namespace(name: &str) -> Tree {
    let mut tree = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    // An existing cluster gets none, because its Pods would lose their sessions when they move.
    if name == SETTINGS_NAMESPACE {
        let suffix = format!("{:08x}", RandomState::new().hash_one(name) >> 32);
        meta::set_annotation(&mut tree, MqttHome::SUFFIX_ANNOTATION, &suffix);
    }
    tree
}

/// The ranges that the addresses of Services are from. A cluster that began with one keeps it until somebody adds the second.
async fn publish_service_range(leader: &Leader) -> Result<(), ApiError> {
    const NAME: Name<'static> = Name { namespace: "", name: "kubernetes" };
    let api = ("networking.k8s.io/v1", "ServiceCIDR");
    let Some(kind) = Kinds::built_in().by_kind(api.0, api.1) else { return Ok(()) };
    let range = json!({
        "apiVersion": api.0, "kind": api.1, "metadata": {"name": NAME.name}, "spec": {"cidrs": leader.store.services.cidrs()},
    });
    create_missing(leader, range).await?;
    let Some(found) = leader.store.replica.state().get(&plan::key_of(kind, NAME)).cloned() else { return Ok(()) };
    let mut tree = found.tree();
    if !meta::list(&tree, "status.conditions").is_empty() {
        return Ok(());
    }
    let message = "Service addresses are allocated from this range";
    let condition = json!({
        "type": "Ready", "status": "True", "reason": "", "message": message, "lastTransitionTime": now().to_rfc3339(),
    });
    meta::set(&mut tree, "status.conditions", json!([condition]));
    leader
        .admission
        .write(kind, false, |ctx| plan::update_part(&ctx.unasked(), kind, NAME, tree.clone(), Part::Status))
        .await
        .map(drop)
}

/// The ConfigMap by which aggregated servers know users and this server, and the leave to read it.
pub(super) async fn publish_authentication(leader: &Leader) -> Result<(), ApiError> {
    const NAME: &str = "extension-apiserver-authentication";
    const READER: &str = "extension-apiserver-authentication-reader";
    const RBAC: &str = "rbac.authorization.k8s.io";
    let metadata = |name: &str| json!({"name": name, "namespace": "kube-system"});
    let config = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": metadata(NAME),
        "data": {
            "client-ca-file": leader.membership.certs.ca_pem(),
            "requestheader-allowed-names": json!([aggregation::CLIENT]).to_string(),
            "requestheader-client-ca-file": aggregation::front_proxy_ca(&leader.aggregation),
            "requestheader-extra-headers-prefix": r#"["X-Remote-Extra-"]"#,
            "requestheader-group-headers": r#"["X-Remote-Group"]"#,
            "requestheader-uid-headers": r#"["X-Remote-Uid"]"#,
            "requestheader-username-headers": r#"["X-Remote-User"]"#,
        },
    });
    let rule = json!({
        "apiGroups": [""], "resources": ["configmaps"], "resourceNames": [NAME], "verbs": ["get", "list", "watch"],
    });
    let role = json!({
        "apiVersion": format!("{RBAC}/v1"), "kind": "Role", "metadata": metadata(READER), "rules": [rule],
    });
    let users = ["system:kube-controller-manager", "system:kube-scheduler"];
    let binding = json!({
        "apiVersion": format!("{RBAC}/v1"),
        "kind": "RoleBinding",
        "metadata": metadata(&format!("system::{READER}")),
        "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": READER},
        "subjects": users.map(|name| json!({"apiGroup": RBAC, "kind": "User", "name": name})),
    });
    try_join!(create_missing(leader, role), create_missing(leader, binding), put(leader, config)).map(drop)
}

/// Makes the Service that leads to the API, if it is missing. Fails with what is wrong and what to do about it, which
/// is somebody else's affair: nothing else may wait for that.
pub(crate) async fn ensure_service(leader: &Leader) -> Result<(), String> {
    create_missing(leader, api_service(leader)).await.map_err(|error| {
        let address = leader.store.services.api_address().to_string();
        let state = leader.store.replica.state();
        let mut others = state.list("services", None);
        match others.find(|other| meta::text(&other.tree(), "spec.clusterIP") == address) {
            Some(other) => {
                let namespace = &other.key.namespace;
                let name = &other.key.name;
                format!(
                    "its address {address} is in use by the Service `{name}` in `{namespace}`: delete that \
                 Service"
                )
            }
            None => error.message,
        }
    })
}

/// Volumes on the disk of the node where their first pod runs, for whoever asks for no other class. Deleted, it comes
/// back with the next leader; without its annotation it is the default one no more.
fn local_class() -> Tree {
    json!({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "dhow.dev/local",
        "reclaimPolicy": "Delete",
        "volumeBindingMode": "WaitForFirstConsumer",
        "allowVolumeExpansion": true,
    })
}

/// Volumes with a second copy on another node. A user's class of this name is kept, and its new claims get a warning.
fn replicated_class() -> Tree {
    let mut class = local_class();
    class["metadata"] = json!({"name": "replicated"});
    class["provisioner"] = dhow_replication::REPLICATED_DRIVER.into();
    class["parameters"] = json!({"copies": "2"});
    class
}

/// Brings the endpoints of the API up to date: the members that serve it, and whether each can be reached now. One that
/// cannot stays listed as not ready: agents go on dialling it.
pub(crate) async fn publish(leader: &Leader, members: &[(Member, bool)]) -> Result<(), ApiError> {
    if members.is_empty() {
        return Ok(());
    }
    put(leader, api_endpoints(members)).await?;
    let mut slices = api_slices(members);
    let ca = leader.membership.certs.ca();
    if let Some(first) = slices.first_mut().filter(|_| ca.record.generation > 0) {
        // Agents watch this slice, and renew their certificates when they trust another bundle.
        meta::set_annotation(first, dhow_pki::BUNDLE_ANNOTATION, &dhow_pki::bundle_id(&ca.record.trusted_pem()));
    }
    for slice in &slices {
        put(leader, slice.clone()).await?;
    }
    let wanted = |name: &str| slices.iter().any(|slice| meta::name(slice) == name);
    let stale: Vec<String> = {
        let state = leader.store.replica.state();
        let all = state.list("endpointslices.discovery.k8s.io", Some("default"));
        let ours = all.filter(|slice| slice.index.label(SERVICE_NAME) == Some("kubernetes"));
        ours.map(|slice| slice.key.name.to_string()).filter(|name| !wanted(name)).collect()
    };
    for name in stale {
        let name = Name { namespace: "default", name: &name };
        leader
            .admission
            .write(&ENDPOINT_SLICE, false, |ctx| {
                plan::delete(&ctx.unasked(), &ENDPOINT_SLICE, name, &DeleteOptions::default())
            })
            .await?;
    }
    Ok(())
}

/// By which label a slice says whose it is.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

fn api_service(leader: &Leader) -> Tree {
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "name": SERVICE, "namespace": "default", "labels": {"component": "apiserver", "provider": "kubernetes"},
        },
        "spec": {
            "type": "ClusterIP",
            "clusterIP": leader.store.services.api_address().to_string(),
            "ports": [{"name": "https", "port": 443, "protocol": "TCP", "targetPort": 6443}],
        },
    })
}

fn api_endpoints(members: &[(Member, bool)]) -> Tree {
    let mut by_port: BTreeMap<u16, (Vec<Tree>, Vec<Tree>)> = BTreeMap::new();
    for (member, ready) in members {
        let address = json!({"ip": member.address.ip().to_string()});
        let (good, bad) = by_port.entry(member.address.port()).or_default();
        if *ready { good.push(address) } else { bad.push(address) }
    }
    let subsets = by_port.into_iter().map(|(port, (good, bad))| {
        let mut subset = json!({});
        if !good.is_empty() {
            subset["addresses"] = good.into();
        }
        if !bad.is_empty() {
            subset["notReadyAddresses"] = bad.into();
        }
        subset["ports"] = json!([{"name": "https", "port": port, "protocol": "TCP"}]);
        subset
    });
    json!({
        "apiVersion": "v1",
        "kind": "Endpoints",
        "metadata": {
            "name": "kubernetes", "namespace": "default", "labels": {"endpointslice.kubernetes.io/skip-mirror": "true"},
        },
        "subsets": subsets.collect::<Vec<_>>(),
    })
}

/// A slice has one family and one set of ports: members on other ports get slices of their own. The first one has the
/// name that clients look for.
fn api_slices(members: &[(Member, bool)]) -> Vec<Tree> {
    let mut slices: Vec<((bool, u16), Vec<Tree>)> = Vec::new();
    for (member, ready) in members {
        let kind = (member.address.is_ipv4(), member.address.port());
        let endpoint = json!({"addresses": [member.address.ip().to_string()], "conditions": {"ready": ready}});
        match slices.iter_mut().find(|(other, _)| *other == kind) {
            Some((_, endpoints)) => endpoints.push(endpoint),
            None => slices.push((kind, vec![endpoint])),
        }
    }
    let slices = slices.into_iter().enumerate().map(|(at, ((is_ipv4, port), endpoints))| {
        let family = if is_ipv4 { "IPv4" } else { "IPv6" };
        let name = match at {
            0 => "kubernetes".to_owned(),
            _ => format!("kubernetes-{}-{port}", family.to_ascii_lowercase()),
        };
        json!({
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"name": name, "namespace": "default", "labels": {SERVICE_NAME: "kubernetes"}},
            "addressType": family,
            "endpoints": endpoints,
            "ports": [{"name": "https", "port": port, "protocol": "TCP"}],
        })
    });
    slices.collect()
}

/// Defines the kinds of the Gateway API, of snapshots, Site and SpinApp, unless they exist already.
async fn define_kinds(leader: Arc<Leader>) -> Result<(), ApiError> {
    let name = ("apiextensions.k8s.io/v1", "CustomResourceDefinition");
    let Some(kind) = Kinds::built_in().by_kind(name.0, name.1) else { return Ok(()) };
    let define = async |tree: Tree| {
        let name = Name { namespace: "", name: meta::name(&tree) };
        if leader.store.replica.state().get(&Key::new(kind.resource(), "", name.name)).is_some() {
            return Ok(());
        }
        let apply = plan::Apply { config: &tree, manager: definitions::MANAGER, force: true, of: plan::Part::Main };
        leader.admission.write(kind, false, |ctx| plan::apply(ctx, kind, name, apply)).await.map(drop)
    };
    try_join!(definitions::install(&leader, kind), define(dhow_controllers::spin_app_definition())).map(drop)
}

/// The class of Ingresses that nodes serve, and of those that name none. Deleted, it comes back with the next leader.
fn ingress_class() -> Tree {
    json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "IngressClass",
        "metadata": {"name": "dhow", "annotations": {"ingressclass.kubernetes.io/is-default-class": "true"}},
        "spec": {"controller": "dhow.dev/ingress"},
    })
}

/// What becomes of a default object that is there already.
type Refresh = fn(default: &Tree, found: &Tree) -> Option<Tree>;

fn keep(_: &Tree, _: &Tree) -> Option<Tree> {
    None
}

/// Creates a default object, or brings it up to date.
async fn renew(leader: &Leader, tree: Tree, refresh: Refresh) -> Result<(), ApiError> {
    let Some(kind) = Kinds::built_in().by_kind(meta::api_version(&tree), meta::kind(&tree)) else { return Ok(()) };
    let name = Name { namespace: "", name: meta::name(&tree) };
    let found = leader.store.replica.state().get(&plan::key_of(kind, name)).cloned();
    let Some(found) = found else { return create_missing(leader, tree).await };
    let mut default = tree.clone();
    kind.default(&mut default);
    let Some(refreshed) = refresh(&default, &found.tree()) else { return Ok(()) };
    leader
        .admission
        .write(kind, false, |ctx| plan::update(&ctx.unasked(), kind, name, refreshed.clone()))
        .await
        .map(drop)
}

pub(super) async fn create_missing(leader: &Leader, tree: Tree) -> Result<(), ApiError> {
    let Some(kind) = Kinds::built_in().by_kind(meta::api_version(&tree), meta::kind(&tree)) else { return Ok(()) };
    match leader
        .admission
        .write(kind, false, |ctx| plan::create(&ctx.unasked(), kind, meta::namespace(&tree), tree.clone()))
        .await
    {
        Err(error) if error.reason != Reason::AlreadyExists => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Creates or replaces; nothing is written when nothing has changed.
async fn put(leader: &Leader, tree: Tree) -> Result<(), ApiError> {
    let Some(kind) = Kinds::built_in().by_kind(meta::api_version(&tree), meta::kind(&tree)) else { return Ok(()) };
    create_missing(leader, tree.clone()).await?;
    let name = Name { namespace: meta::namespace(&tree), name: meta::name(&tree) };
    leader.admission.write(kind, false, |ctx| plan::update(&ctx.unasked(), kind, name, tree.clone())).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_on_one_port_share_a_slice_and_the_first_has_the_services_name() {
        let member = |id: u64, address: &str, ready: bool| {
            let address = address.parse().unwrap();
            (Member::new(id, &format!("m{id}"), address), ready)
        };
        let members = [
            member(1, "192.0.2.1:6443", true),
            member(2, "192.0.2.2:6443", false),
            member(3, "192.0.2.2:7443", true),
            member(4, "[2001:db8::4]:6443", true),
        ];
        let slices = api_slices(&members);
        let names: Vec<&str> = slices.iter().map(meta::name).collect();
        assert_eq!(names, ["kubernetes", "kubernetes-ipv4-7443", "kubernetes-ipv6-6443"]);
        assert_eq!(slices[0]["endpoints"][1], json!({"addresses": ["192.0.2.2"], "conditions": {"ready": false}}));
        let endpoints = api_endpoints(&members[..3]);
        assert_eq!(
            endpoints["subsets"],
            json!([
                {"addresses": [{"ip": "192.0.2.1"}], "notReadyAddresses": [{"ip": "192.0.2.2"}],
                 "ports": [{"name": "https", "port": 6443, "protocol": "TCP"}]},
                {"addresses": [{"ip": "192.0.2.2"}], "ports": [{"name": "https", "port": 7443, "protocol": "TCP"}]},
            ])
        );
    }
}
