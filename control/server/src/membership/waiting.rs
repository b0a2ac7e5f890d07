//! Lets the devices of a common disk image wait as CertificateSigningRequests, until an approver gives each a name.
//!
//! Their token authenticates only at the join, where it can create such a request and learn the decision.

use super::Membership;
use super::agents::{self, invalid_request};
use crate::access::auth;
use crate::clock::now;
use crate::pki::certs;
use crate::protocol::response::{self, ApiResponse, Style};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_api::enrollment::Enrollment;
use dhow_api::enrollment::request::{self, Assignment, SIGNER};
use dhow_api::status::{ApiError, Reason};
use dhow_api::{Tree, meta};
use dhow_gate::User;
use dhow_gate::certificates::{self, REQUESTS};
use dhow_gate::devices;
use dhow_gate::keys::{self, Credential, KeyStatus};
use dhow_gate::write::View;
use dhow_pki::{KeyId, SigningRequest};
use dhow_state::{Expect, Key, Object, Op, Txn};
use dhow_types::Rng;
use serde_json::json;
use std::sync::Arc;

/// The devices that can wait with one token. Further ones are told to try again.
const WAITING_MAX: usize = 1_000;
/// The size of a signing request. One with an RSA key of 4,096 bits has less than half of it.
const REQUEST_BYTES_MAX: usize = 4_096;

/// Records a device's request, or gives it its certificate once that is approved. `body` is that of its join.
pub(super) async fn join(membership: &Membership, user: &User, body: &Tree) -> Result<ApiResponse, ApiError> {
    let device = meta::text(body, "name");
    let pem = meta::text(body, "csr");
    let store = &membership.store;
    if !meta::truth(body, "acceptsName") {
        return Err(ApiError::bad_request("a token from `dhow token create --pending` needs an agent of 0.6 or later"));
    } else if pem.len() > REQUEST_BYTES_MAX {
        return Err(ApiError::bad_request(format!("the signing request has more than {REQUEST_BYTES_MAX} bytes")));
    }
    let key = SigningRequest::parse(pem.as_bytes()).map_err(|error| invalid_request(&error))?.key;
    let name = request::name_for(device, key.as_str());
    let read = || store.view().get(&Key::new(REQUESTS, "", name.as_str()));
    if read().is_none() {
        create(membership, user, &name, pem).await?;
        tracing::info!(request = name, "a device asks to join");
    }
    let is_own =
        |tree: &Tree| tree["spec"]["signerName"] == SIGNER && certificates::read(tree).is_ok_and(|it| it.key == key);
    if let Some(stored) = read().filter(|stored| stored.text("status").is_none() && is_own(&stored.tree())) {
        use_approval(membership, &stored, device).await?;
    }
    let Some(stored) = read() else { return Ok(wait(&name, "it waits for approval")) };
    let tree = stored.tree();
    Ok(match Assignment::of(&tree) {
        _ if !is_own(&tree) => wait(&name, "another request has its name"),
        None if request::is_waiting(&tree) => wait(&name, "it waits for approval"),
        None => wait(&name, "it was denied, and is repeated in an hour"),
        Some(assignment) => match admit(membership, user, (&stored, tree), &assignment, (pem, &key)).await {
            Ok(certificate) => {
                let answer =
                    json!({"name": assignment.name, "certificate": certificate, "ca": membership.certs.ca_pem()});
                response::tree(200, &answer, Style::PLAIN)
            }
            // The device has done nothing wrong, so it must not give up.
            Err(error) if matches!(error.code, 400 | 409) => {
                wait(&name, &format!("it is approved, but {}", error.message))
            }
            Err(error) => return Err(error),
        },
    })
}

fn wait(request: &str, why: &str) -> ApiResponse {
    response::tree(202, &json!({"request": request, "waiting": why}), Style::PLAIN)
}

async fn create(membership: &Membership, user: &User, name: &str, pem: &str) -> Result<(), ApiError> {
    let requester = json!(user.name).to_string();
    let is_waiting =
        |it: &&Arc<Object>| it.text("spec.username") == Some(requester.as_bytes()) && it.text("status").is_none();
    if membership.store.view().list(REQUESTS).iter().filter(is_waiting).count() >= WAITING_MAX {
        let message =
            format!("{WAITING_MAX} devices already wait with this token: approve them, or delete their requests");
        return Err(ApiError::new(429, Reason::TooManyRequests, message));
    }
    let uid = Rng::new(dhow_api::feed::hash(format!("{pem}{}", now().as_ms()).as_bytes())).uuid();
    let tree = json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
        "metadata": {"name": name, "uid": uid, "creationTimestamp": now().to_rfc3339()},
        "spec": {"request": STANDARD.encode(pem), "signerName": SIGNER, "username": user.name, "groups": user.groups,
            "usages": ["digital signature", "client auth", "server auth"]},
    });
    let put = Op::Put {
        key: Key::new(REQUESTS, "", name),
        value: tree.to_string().into(),
        expect: Expect::Absent,
        expires: None,
    };
    match membership.store.write_raw(Txn::one(put)).await {
        Err(error) if error.code != 409 => Err(error),
        _ => Ok(()),
    }
}

/// Moves a device's approval in advance, if it has one, into its waiting request. Of two machines, only one gets it.
async fn use_approval(membership: &Membership, stored: &Object, device: &str) -> Result<(), ApiError> {
    let store = &membership.store;
    let Some((approval, spend)) = devices::approval_for(device, &store.view(), now()) else { return Ok(()) };
    let mut tree = approval.assignment.approve(&stored.tree());
    // The request is deleted some time after this.
    tree["status"]["conditions"][0]["lastUpdateTime"] = now().to_rfc3339().into();
    let value = tree.to_string().into();
    let put = Op::Put { key: stored.key.clone(), value, expect: Expect::At(stored.revision), expires: None };
    match store.write_raw(Txn { ops: vec![spend, put] }).await {
        Err(error) if error.code != 409 => Err(error),
        _ => Ok(()),
    }
}

/// Gives the assigned name to the device's key, and returns its certificate. An approval does that only once.
async fn admit(
    membership: &Membership,
    user: &User,
    (stored, mut tree): (&Object, Tree),
    Assignment { name, enrollment }: &Assignment,
    (pem, key): (&str, &KeyId),
) -> Result<String, ApiError> {
    let store = &membership.store;
    let issued = STANDARD.decode(meta::text(&tree, "status.certificate")).unwrap_or_default();
    if !issued.is_empty() {
        let is_current = Credential::of_node(name, key.clone()).status(&store.view()) == KeyStatus::Current;
        let certificate = is_current.then(|| String::from_utf8_lossy(&issued).into_owned());
        return certificate.ok_or_else(|| ApiError::bad_request(format!("node `{name}` has been removed since")));
    }
    agents::check_name(name)?;
    agents::check_free(store, name)?;
    let secret = auth::token_id(user).and_then(|id| store.view().get(&auth::token_key(id)));
    let mut all = agents::enrollment_of(&secret.ok_or_else(ApiError::unauthorized)?.tree())?;
    all.extend(enrollment).map_err(|error| ApiError::bad_request(format!("the approval has an {error}")))?;
    let device = request::device_of(&tree).to_owned();
    all.set_device(&device);
    let description = (all != Enrollment::default()).then(|| json!(all).to_string());
    let names = agents::server_names(membership, name, &[]);
    let certificate =
        membership.certs.sign_node((name, description), &names, pem).map_err(|it| invalid_request(&it))?;
    meta::set(&mut tree, "status.certificate", STANDARD.encode(&certificate));
    let value = tree.to_string().into();
    let expect = Expect::At(stored.revision);
    let mut ops = vec![Op::Put { key: stored.key.clone(), value, expect, expires: None }];
    ops.push(keys::enroll(name, key, &all, &store.view()));
    // An approval in advance that is left over would admit a second machine.
    ops.extend(devices::approval_for(&device, &store.view(), now()).map(|(_, spend)| spend));
    store.write_raw(Txn { ops }).await?;
    tracing::info!(node = name, request = &*stored.key.name, %key, "signed an approved device's certificate");
    certs::record(store, &certificate, name).await;
    Ok(certificate)
}
