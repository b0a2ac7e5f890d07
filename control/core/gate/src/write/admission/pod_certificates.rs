//! Admission of ClusterTrustBundles and PodCertificateRequests: who may write them, and the certificates in them.

use super::Attributes;
use crate::access::certificates::{POD_REQUESTS, TRUST_BUNDLES, may_use_signer};
use crate::access::user::User;
use crate::view::View;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_api::field::Fault;
use dhow_api::kinds::POD_CERTIFICATE_SECONDS_MIN;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_pki::{SigningRequest, list_certificates};
use dhow_state::{Key, Object};
use dhow_types::Time;

/// The greatest difference between the clocks of a signer and the control node.
const SKEW_MS: u64 = 5 * 60 * 1000;
/// The least distance of `beginRefreshAt` from both ends of a certificate's life.
const REFRESH_MARGIN_MS: u64 = 10 * 60 * 1000;

fn invalid(write: &Attributes<'_>, tree: &Tree, (path, why): (&str, String)) -> ApiError {
    let fault = Fault::invalid(path, Tree::Null, why).without_value();
    ApiError::invalid(&write.kind.qualified(), meta::name(tree), &[fault])
}

/// A bundle has only CA certificates, and only a user who may `attest` for its signer writes it.
pub(super) fn admit_bundle(write: &Attributes<'_>, bundle: &Tree) -> Result<Vec<String>, ApiError> {
    let signer = meta::text(bundle, "spec.signerName");
    if !signer.is_empty() && write.ctx.user.is_some_and(|user| !may_use_signer(user, "attest", signer, write.ctx.view))
    {
        let why = format!("user not permitted to attest for signerName {signer:?}");
        return Err(ApiError::refused(TRUST_BUNDLES, meta::name(bundle), &why));
    }
    let checked = list_certificates(meta::text(bundle, "spec.trustBundle")).and_then(|anchors| {
        let leaf = anchors.iter().position(|anchor| !anchor.is_ca);
        leaf.map_or(Ok(Vec::new()), |i| Err(format!("entry {i} does not have the CA bit set")))
    });
    checked.map_err(|why| invalid(write, bundle, ("spec.trustBundle", why)))
}

/// Signers rely on the Pod, ServiceAccount and Node in a node's request, so they must be true.
pub(super) fn admit_request(write: &Attributes<'_>, request: &Tree) -> Result<Vec<String>, ApiError> {
    if write.is_create() {
        stub(request).map_err(|fault| invalid(write, request, fault))?;
        if let Some(node) = write.ctx.user.and_then(User::node) {
            let refuse = |why: String| ApiError::refused(POD_REQUESTS, meta::name(request), &why);
            check_subject(node, request, write.ctx.view).map_err(refuse)?;
        }
    }
    Ok(Vec::new())
}

fn stub(request: &Tree) -> Result<SigningRequest, (&'static str, String)> {
    const PATH: &str = "spec.stubPKCS10Request";
    let der = STANDARD.decode(meta::text(request, PATH)).unwrap_or_default();
    SigningRequest::from_der(&der).map_err(|error| (PATH, format!("must be a valid, signed PKCS#10 request: {error}")))
}

fn check_subject(node: &str, request: &Tree, view: &dyn View) -> Result<(), String> {
    let namespace = meta::namespace(request);
    let spec = |field: &str| meta::text(&request["spec"], field);
    let named = |resource: &str, namespace: &str, field: &str| {
        let name = spec(&format!("{field}Name"));
        let uid = spec(&format!("{field}UID"));
        let object = view.get(&Key::new(resource, namespace, name)).filter(|object| object.index.uid == uid);
        object.ok_or_else(|| format!("spec.{field}Name and spec.{field}UID name no existing object"))
    };
    // One answer for all other Pods, so that a node does not learn which exist.
    let pod = named("pods", namespace, "pod").ok().filter(|pod| pod.index.field("spec.nodeName") == Some(node));
    let pod = pod.ok_or_else(|| format!("spec.podName and spec.podUID name no Pod on node {node:?}"))?.tree();
    if meta::text(&pod, "spec.serviceAccountName") != spec("serviceAccountName") {
        return Err("spec.serviceAccountName is not the Pod's".to_owned());
    }
    named("serviceaccounts", namespace, "serviceAccount")?;
    named("nodes", "", "node")?;
    let mut sources = meta::list(&pod, "spec.volumes").iter().flat_map(|it| meta::list(it, "projected.sources"));
    if !sources.any(|source| meta::text(source, "podCertificate.signerName") == spec("signerName")) {
        return Err("the Pod has no podCertificate source for spec.signerName".to_owned());
    }
    Ok(())
}

/// Checks a signer's write of the status: the certificate is for the requested key, and the times describe it.
pub(in crate::write) fn check_status(write: &Attributes<'_>, stored: &Object, new: &Tree) -> Result<(), ApiError> {
    if &*stored.key.resource != POD_REQUESTS || !meta::has_condition(new, "Issued") {
        return Ok(());
    }
    // A write of the status may come without the spec.
    let mut request = stored.tree();
    if meta::has_condition(&request, "Issued") {
        return Ok(());
    }
    meta::copy(&mut request, new, "status");
    check_issued(&request, write.ctx.now).map_err(|fault| invalid(write, new, fault))
}

fn check_issued(request: &Tree, now: Time) -> Result<(), (&'static str, String)> {
    const CHAIN: &str = "status.certificateChain";
    let leaf = list_certificates(meta::text(request, CHAIN)).map_err(|why| (CHAIN, why))?.remove(0);
    let start = leaf.not_before;
    let end = leaf.not_after;
    let lives = POD_CERTIFICATE_SECONDS_MIN..=meta::int(request, "spec.maxExpirationSeconds").unwrap_or_default();
    let time = |path| meta::time(request, path);
    let may_refresh = |at| (start + REFRESH_MARGIN_MS..=end - REFRESH_MARGIN_MS).contains(&at);
    let rules = [
        (CHAIN, leaf.key == stub(request)?.key, "leaf certificate was not issued to the requested public key"),
        (
            CHAIN,
            lives.contains(&((end.as_ms() - start.as_ms()) / 1000)),
            "leaf certificate lifetime must be from 1 hour to spec.maxExpirationSeconds",
        ),
        ("status.notBefore", time("status.notBefore") == Some(start), "must be that of the leaf certificate"),
        ("status.notAfter", time("status.notAfter") == Some(end), "must be that of the leaf certificate"),
        (
            "status.notBefore",
            start.ms_since(now).max(now.ms_since(start)) < SKEW_MS,
            "must be within 5 minutes of the control node's time",
        ),
        (
            "status.beginRefreshAt",
            time("status.beginRefreshAt").is_some_and(may_refresh),
            "must be at least 10 minutes after status.notBefore and 10 minutes before status.notAfter",
        ),
    ];
    rules.into_iter().find(|(_, holds, _)| !holds).map_or(Ok(()), |(path, _, why)| Err((path, why.to_owned())))
}
