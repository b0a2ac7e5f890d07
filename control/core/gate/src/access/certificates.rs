//! CertificateSigningRequests: validation, permission to approve and sign, and the policies of the built-in signers.

use super::authorize::authorize;
use super::rbac::ask;
use super::user::{CONTROL_BOOTSTRAPPERS, MASTERS, NODE_USER_PREFIX, NODES, RESERVED_PREFIX, User};
use crate::request::{RequestInfo, Target};
use crate::view::View;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dhow_api::kinds::CLUSTER_SIGNERS;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_pki::{KeyUse, SigningRequest};
use dhow_state::Key;
use dhow_types::Time;
use serde_json::json;

/// Where the requests are stored.
pub const REQUESTS: &str = "certificatesigningrequests.certificates.k8s.io";
pub(crate) const POD_REQUESTS: &str = "podcertificaterequests.certificates.k8s.io";
pub(crate) const TRUST_BUNDLES: &str = "clustertrustbundles.certificates.k8s.io";

const GROUP: &str = "certificates.k8s.io";
const CLIENT: &str = CLUSTER_SIGNERS[0];
const NODE_CLIENT: &str = CLUSTER_SIGNERS[1];
const NODE_SERVING: &str = CLUSTER_SIGNERS[2];

/// The server name of control nodes, which no other server may have.
pub const CONTROL_SERVER_NAME: &str = "dhow-control";

/// The request in an object, with its signature checked.
pub fn read(tree: &Tree) -> Result<SigningRequest, String> {
    let pem = STANDARD.decode(meta::text(tree, "spec.request")).map_err(|error| error.to_string())?;
    SigningRequest::parse(&pem).map_err(|error| error.to_string())
}

/// Why nobody may ask a signer for this, if so.
pub(crate) fn reserved(tree: &Tree, request: &SigningRequest) -> Option<String> {
    if meta::text(tree, "spec.signerName") != CLIENT {
        return None;
    }
    let subject = &request.subject;
    if subject.common_name.starts_with(RESERVED_PREFIX) {
        return Some(format!("use of {CLIENT} signer with the name {} is not allowed", subject.common_name));
    }
    let is_reserved = |group: &&String| {
        [MASTERS, CONTROL_BOOTSTRAPPERS].contains(&group.as_str()) || group.starts_with(RESERVED_PREFIX)
    };
    let group = subject.organizations.iter().find(is_reserved)?;
    Some(format!("use of {CLIENT} signer with {group} group is not allowed"))
}

/// Refuses a decision on a request for a certificate, or a certificate itself, by somebody who has no leave for the
/// signer that it asks.
pub(crate) fn check_signer(user: &User, info: &RequestInfo, view: &dyn View) -> Result<(), ApiError> {
    let Target::Resource(target) = &info.target else { return Ok(()) };
    if info.verb.is_read() || target.group != GROUP {
        return Ok(());
    }
    let resource = format!("{}.{GROUP}", target.resource);
    let verb = match target.subresource.as_str() {
        "approval" => "approve",
        "status" => "sign",
        _ => return Ok(()),
    };
    // One that is not there is found missing in a moment.
    let key = Key::new(resource.as_str(), target.namespace.as_str(), target.name.as_str());
    let Some(object) = view.get(&key) else { return Ok(()) };
    let signer = object.index.field("spec.signerName").unwrap_or_default();
    if may_use_signer(user, verb, signer, view) {
        return Ok(());
    }
    let why = format!("user not permitted to {verb} requests with signerName {signer:?}");
    Err(ApiError::refused(&resource, &target.name, &why))
}

/// Whether a user may `approve`, `sign` or `attest` for a signer, or for all signers of its domain.
pub(crate) fn may_use_signer(user: &User, verb: &str, signer: &str, view: &dyn View) -> bool {
    let of_domain = format!("{}/*", signer.split('/').next().unwrap_or_default());
    [signer, &of_domain].iter().any(|name| authorize(user, &ask(verb, GROUP, "signers", ("", name)), view).is_ok())
}

/// By these sub-resources, which serve for nothing else, roles give leave to have a kubelet's client certificate without
/// approval: one's own, or any.
const AUTOMATIC: [&str; 2] = ["certificatesigningrequests/selfnodeclient", "certificatesigningrequests/nodeclient"];

/// The request with its approval, if it is for a kubelet's client certificate and its requester needs nobody's say.
pub fn auto_approve(mut tree: Tree, view: &dyn View) -> Result<Tree, ApiError> {
    let permission = read(&tree).and_then(|request| automatic(&tree, &request, view));
    let permission = permission.map_err(|why| ApiError::refused(REQUESTS, meta::name(&tree), &why))?;
    let message = format!("{} may create {permission}", meta::text(&tree, "spec.username"));
    let mut conditions = meta::list(&tree, "status.conditions").to_vec();
    conditions.push(json!({"type": "Approved", "status": "True", "reason": "AutoApproved", "message": message}));
    meta::set(&mut tree, "status.conditions", conditions);
    Ok(tree)
}

/// The leave by which a request needs no approval.
fn automatic(tree: &Tree, request: &SigningRequest, view: &dyn View) -> Result<&'static str, String> {
    if meta::text(tree, "spec.signerName") != NODE_CLIENT {
        return Err("the request requires manual approval".to_owned());
    }
    uses(tree, request)?;
    let user = User::read(&tree["spec"]);
    let is_own = user.name == request.subject.common_name;
    let mut permissions = AUTOMATIC.into_iter().skip(usize::from(!is_own));
    let found =
        permissions.find(|permission| authorize(&user, &ask("create", GROUP, permission, ("", "")), view).is_ok());
    found.ok_or_else(|| format!("User {:?} cannot create {}", user.name, AUTOMATIC[1]))
}

/// Returns why a node may not make this request: it may only request certificates for itself.
pub(crate) fn check_node_subject(node: &str, request: &SigningRequest) -> Option<String> {
    let own = format!("{NODE_USER_PREFIX}{node}");
    (request.subject.common_name != own).then(|| format!("can only create a node CSR with CN={own}"))
}

/// What the key of a request may be used for, or why its signer refuses it.
pub fn uses(tree: &Tree, request: &SigningRequest) -> Result<Vec<KeyUse>, String> {
    let usages: Vec<&str> = meta::strings(tree, "spec.usages").collect();
    match meta::text(tree, "spec.signerName") {
        CLIENT => client_usages(&usages)?,
        NODE_CLIENT => {
            let names = [
                ("DNS", request.dns_names.len()),
                ("Email", request.emails.len()),
                ("IP", request.ips.len()),
                ("URI", request.uris.len()),
            ];
            if let Some((what, _)) = names.iter().find(|(_, count)| *count > 0) {
                return Err(format!("{what} subjectAltNames are not allowed"));
            }
            check_node(request, &usages, "client auth")?;
        }
        NODE_SERVING => {
            if request.dns_names.is_empty() && request.ips.is_empty() {
                return Err("DNS or IP subjectAltName is required".to_owned());
            }
            for (what, names) in [("Email", &request.emails), ("URI", &request.uris)] {
                if !names.is_empty() {
                    return Err(format!("{what} subjectAltNames are not allowed"));
                }
            }
            if request.dns_names.iter().any(|name| name.eq_ignore_ascii_case(CONTROL_SERVER_NAME)) {
                return Err(format!("the name {CONTROL_SERVER_NAME} is reserved for control nodes"));
            }
            check_node(request, &usages, "server auth")?;
        }
        other => return Err(format!("{other} is not one of the cluster's built-in signers")),
    }
    Ok(usages.into_iter().filter_map(key_use).collect())
}

fn key_use(usage: &str) -> Option<KeyUse> {
    Some(match usage {
        "digital signature" => KeyUse::DIGITAL_SIGNATURE,
        "key encipherment" => KeyUse::KEY_ENCIPHERMENT,
        "client auth" => KeyUse::CLIENT_AUTH,
        "server auth" => KeyUse::SERVER_AUTH,
        _ => return None,
    })
}

fn client_usages(usages: &[&str]) -> Result<(), String> {
    const KNOWN: [&str; 3] = ["client auth", "digital signature", "key encipherment"];
    if let Some(other) = usages.iter().find(|usage| !KNOWN.contains(usage)) {
        return Err(format!("invalid usage for client certificate: {other}"));
    }
    match usages.contains(&"client auth") {
        true => Ok(()),
        false => Err("missing required usage for client certificate: client auth".to_owned()),
    }
}

fn check_node(request: &SigningRequest, usages: &[&str], auth: &str) -> Result<(), String> {
    if request.subject.organizations != [NODES] {
        return Err(format!("subject organization is not {NODES}"));
    }
    if !request.subject.common_name.starts_with(NODE_USER_PREFIX) {
        return Err(format!("subject common name does not begin with {NODE_USER_PREFIX}"));
    }
    let known = |usage: &&str| [auth, "digital signature", "key encipherment"].contains(usage);
    let is_right = usages.iter().all(known) && [auth, "digital signature"].iter().all(|usage| usages.contains(usage));
    match is_right {
        true => Ok(()),
        false => Err(format!("usages did not match [digital signature key encipherment {auth}]")),
    }
}

/// Certificates are valid from this much before now, for clocks that are behind.
pub(super) const BACKDATED_MS: u64 = 5 * 60 * 1000;
/// Of a life that is shorter, nothing is taken away for that.
const SHORT_MS: u64 = 8 * 3600 * 1000;
const LIFE_MS_MIN: u64 = 2 * BACKDATED_MS;

/// From when and until when a certificate is valid: as long as the request asks for, but no longer than others are.
pub fn validity(tree: &Tree, now: Time, life_ms_max: u64) -> (Time, Time) {
    let asked = meta::int(tree, "spec.expirationSeconds").and_then(|seconds| u64::try_from(seconds).ok());
    let life_ms = asked.map_or(life_ms_max, |seconds| (seconds * 1000).max(LIFE_MS_MIN).min(life_ms_max));
    let end = if life_ms < SHORT_MS { now + life_ms } else { now + (life_ms - BACKDATED_MS) };
    (now - BACKDATED_MS, end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_api::kinds::Kinds;
    use dhow_state::{Expect, HistoryMax, Op, State, Txn};

    fn request(name: &str, groups: &[&str], dns_names: &[&str]) -> SigningRequest {
        let (pem, _) = dhow_pki::new_csr(name).unwrap();
        let mut request = SigningRequest::parse(pem.as_bytes()).unwrap();
        request.subject.organizations = groups.iter().map(|group| (*group).to_owned()).collect();
        request.dns_names = dns_names.iter().map(|name| (*name).to_owned()).collect();
        request
    }

    #[test]
    fn each_signer_has_its_rules() {
        let node = |dns_names: &[&str]| request("system:node:n1", &[NODES], dns_names);
        let sign = "digital signature";
        let client = "client auth";
        let server = "server auth";
        for (signer, request, usages, want) in [
            (CLIENT, request("jane", &["dev"], &[]), vec![client], None),
            (CLIENT, request("jane", &["dev"], &["a"]), vec![client, sign, "key encipherment"], None),
            (CLIENT, request("jane", &[], &[]), vec![sign], Some("missing required usage")),
            (
                CLIENT,
                request("jane", &[], &[]),
                vec![client, server],
                Some("invalid usage for client certificate: server auth"),
            ),
            (NODE_CLIENT, node(&[]), vec![sign, client], None),
            (NODE_CLIENT, node(&["n1"]), vec![sign, client], Some("DNS subjectAltNames are not allowed")),
            (NODE_CLIENT, node(&[]), vec![client], Some("usages did not match")),
            (NODE_CLIENT, request("system:node:n1", &[], &[]), vec![sign, client], Some("subject organization")),
            (NODE_CLIENT, request("jane", &[NODES], &[]), vec![sign, client], Some("subject common name")),
            (NODE_SERVING, node(&["n1"]), vec![sign, server, "key encipherment"], None),
            (NODE_SERVING, node(&[]), vec![sign, server], Some("DNS or IP subjectAltName is required")),
            (NODE_SERVING, node(&["n1", "Dhow-Control"]), vec![sign, server], Some("the name dhow-control")),
            ("example.com/x", node(&["n1"]), vec![sign, server], Some("example.com/x is not one of")),
        ] {
            let tree = json!({"spec": {"signerName": signer, "usages": usages}});
            match (uses(&tree, &request), want) {
                (Ok(found), None) => assert_eq!(found.len(), usages.len(), "{signer} {usages:?}"),
                (Err(found), Some(want)) => assert!(found.starts_with(want), "{signer} {usages:?}: {found}"),
                (found, want) => panic!("{signer} {usages:?}: {found:?}, not {want:?}"),
            }
        }
        for (group, is_reserved) in
            [(MASTERS, true), ("dhow:control-nodes", true), (CONTROL_BOOTSTRAPPERS, true), ("dev", false)]
        {
            let found = reserved(&json!({"spec": {"signerName": CLIENT}}), &request("jane", &["x", group], &[]));
            assert_eq!(found.is_some(), is_reserved, "{group}");
        }
    }

    #[test]
    fn kubelets_need_no_approval_if_roles_say_so() {
        let mut state = State::new(HistoryMax::default());
        let binding = |permission: &str, group: &str| {
            let role = format!("system:certificates.k8s.io:certificatesigningrequests:{permission}");
            json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": permission},
                "roleRef": {"kind": "ClusterRole", "name": role}, "subjects": [{"kind": "Group", "name": group}]})
        };
        let bindings = [binding("nodeclient", "newcomers"), binding("selfnodeclient", NODES)];
        for (index, tree) in (1..).zip(crate::access::rbac::default_roles().into_iter().chain(bindings)) {
            let kind = Kinds::built_in().by_kind(meta::api_version(&tree), meta::kind(&tree)).unwrap();
            let key = Key::new(kind.resource(), "", meta::name(&tree));
            let op = Op::Put { key, value: tree.to_string().into(), expect: Expect::Absent, expires: None };
            state.apply(index, &Txn::one(op)).unwrap();
        }
        let [own, any] = AUTOMATIC;
        let node = "system:node:n1";
        let other = "system:node:n2";
        for (signer, name, user, group, want) in [
            (NODE_CLIENT, node, node, NODES, Ok(own)),
            (NODE_CLIENT, other, node, NODES, Err("User \"system:node:n1\" cannot create")),
            (NODE_CLIENT, node, "system:bootstrap:abcdef", "newcomers", Ok(any)),
            (NODE_CLIENT, node, "system:bootstrap:abcdef", "others", Err("User \"system:bootstrap:abcdef\" cannot")),
            (NODE_CLIENT, "jane", "jane", "newcomers", Err("subject common name")),
            (NODE_SERVING, node, node, NODES, Err("the request requires manual approval")),
            (CLIENT, node, "kubernetes-admin", MASTERS, Err("the request requires manual approval")),
        ] {
            let tree = json!({"spec": {"signerName": signer, "usages": ["digital signature", "client auth"],
                "username": user, "groups": [group]}});
            let found = automatic(&tree, &request(name, &[NODES], &[]), &state);
            match (&found, want) {
                (Err(found), Err(want)) => assert!(found.starts_with(want), "{found}"),
                (found, want) => assert_eq!(found.as_deref().ok(), want.ok(), "{signer} {name} {user}"),
            }
        }
        for (name, is_refused) in [(node, false), (other, true)] {
            assert_eq!(check_node_subject("n1", &request(name, &[NODES], &[])).is_some(), is_refused, "{name}");
        }
    }

    #[test]
    fn a_certificate_lives_as_long_as_was_asked_but_no_longer_than_others() {
        let now = Time::from_secs(1_780_000_000);
        let year = 365 * 24 * 3600 * 1000;
        for (asked, want_ms) in [
            (json!(null), year - BACKDATED_MS),
            (json!(600), 600_000),
            (json!(7 * 3600), 7 * 3_600_000),
            (json!(24 * 3600), 24 * 3_600_000 - BACKDATED_MS),
            (json!(1_u64 << 30), year - BACKDATED_MS),
        ] {
            let (from, to) = validity(&json!({"spec": {"expirationSeconds": asked}}), now, year);
            assert_eq!((from, to), (now - BACKDATED_MS, now + want_ms), "{asked}");
        }
    }
}
