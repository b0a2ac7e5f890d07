//! Obtains certificates from an ACME server (RFC 8555) when the controllers order them.
//!
//! The server validates each host with an HTTP-01 challenge on port 80. The response is published as an Ingress, which
//! all nodes serve within milliseconds.

mod account;
mod nodes;
mod renewal_info;
mod transport;

pub(crate) use account::Authority;
pub(crate) use renewal_info::follow_renewal_info;

use crate::admission::Admission;
use crate::clock::now;
use crate::store::CompletedWrite;
use account::is_unknown_account;
use dhow_api::kinds::{Kind, Kinds, SECRET};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_controllers::{CertificateOrder, ChallengeAnswer, IssuedCertificate, Progress};
use dhow_gate::write::{self as plan, Name};
use dhow_types::Chain;
use instant_acme::{
    AuthorizationStatus, ChallengeType, Error, Identifier, NewOrder, Order, OrderStatus, Problem, RetryPolicy,
};
use std::path::PathBuf;
use std::time::Duration;
use tracing::{info, warn};
use transport::Http;

/// The directory of Let's Encrypt, which is asked if no other authority is named.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// How long an order may take in all.
const ORDER_MAX: Duration = Duration::from_secs(300);

/// Maximum size of a response, far above any certificate chain. A larger one fails the request.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// How long the authority may take to ask the hosts, and then to issue the certificate.
const PATIENCE: RetryPolicy =
    RetryPolicy::new().initial_delay(Duration::from_millis(500)).timeout(Duration::from_secs(90));

/// The authority that issues certificates for Ingresses, and who asks it. Its terms of service are agreed to by this.
#[derive(Clone, Debug)]
pub struct AcmeConfig {
    /// Where the authority writes to.
    pub email: String,
    /// [`LETS_ENCRYPT`] or another one.
    pub directory: String,
    /// The authorities that vouch for the server of the directory, if not those of the system.
    pub ca_file: Option<PathBuf>,
}

/// Checks [`AcmeConfig::email`].
pub fn parse_email(text: &str) -> Result<String, String> {
    let is_address = text.split_once('@').is_some_and(|(user, host)| !user.is_empty() && host.contains('.'));
    match is_address && !text.contains(|c: char| c.is_whitespace() || ",?".contains(c)) {
        true => Ok(text.to_owned()),
        false => Err("expected an email address, such as admin@example.com".to_owned()),
    }
}

/// Checks [`AcmeConfig::directory`].
pub fn parse_directory(text: &str) -> Result<String, String> {
    let uri: Option<http::Uri> = text.parse().ok();
    match uri.is_some_and(|uri| uri.scheme_str() == Some("https") && uri.host().is_some()) {
        true => Ok(text.to_owned()),
        false => Err(format!("expected an https:// URL, such as {LETS_ENCRYPT}")),
    }
}

/// Why there is no certificate, and what to do about it.
#[derive(Debug)]
struct OrderError(String);

impl From<Error> for OrderError {
    fn from(error: Error) -> Self {
        match error {
            Error::Api(problem) => OrderError(format!("the ACME server rejected the request: {}", words(&problem))),
            Error::Timeout(_) => OrderError("timed out waiting for the ACME server's decision".to_owned()),
            other => OrderError(Chain(&other).to_string()),
        }
    }
}

impl From<ApiError> for OrderError {
    fn from(error: ApiError) -> Self {
        OrderError(error.message)
    }
}

/// What an authority says of a problem, and of each host that has one.
fn words(problem: &Problem) -> String {
    let text = problem.detail.as_ref().or(problem.r#type.as_ref()).cloned().unwrap_or_default();
    let of_hosts = problem.subproblems.iter().filter_map(|one| one.detail.clone());
    std::iter::once(text).chain(of_hosts).collect::<Vec<_>>().join("; ")
}

/// Carries out an order. A failure is written down like a success.
pub(crate) async fn fulfill(
    admission: &Admission,
    authority: Option<&Authority>,
    order: &CertificateOrder,
) -> Result<CompletedWrite, ApiError> {
    let Some(authority) = authority else {
        return Err(ApiError::internal("no ACME server is configured"));
    };
    // Before the authority hears anything: a process that ends over and over must not ask each time.
    record(admission, order, Progress::Begun).await?;
    let http = authority.http();
    let ended = tokio::time::timeout(ORDER_MAX, obtain(admission, authority, &http, order)).await;
    let ended = ended
        .unwrap_or_else(|_| Err(OrderError(format!("no certificate was issued within {} s", ORDER_MAX.as_secs()))));
    let namespace = &*order.namespace;
    let secret = &*order.secret;
    match ended {
        Ok(()) => {
            info!(namespace, secret, "obtained a certificate from the ACME server");
            record(admission, order, Progress::Done).await
        }
        Err(OrderError(why)) => {
            warn!(namespace, secret, why, "obtaining a certificate from the ACME server failed");
            record(admission, order, Progress::Failed { why: &why, not_before: http.not_before() }).await
        }
    }
}

async fn record(
    admission: &Admission,
    order: &CertificateOrder,
    progress: Progress<'_>,
) -> Result<CompletedWrite, ApiError> {
    let tree = order.record(progress);
    let kind = Kinds::built_in().by_kind(meta::api_version(&tree), meta::kind(&tree));
    let kind = kind.ok_or_else(ApiError::no_such_path)?;
    put(admission, kind, (&order.namespace, meta::name(&tree)), |_| Ok(tree.clone())).await
}

/// Writes an object that is made of the one that is there.
async fn put(
    admission: &Admission,
    kind: &Kind,
    (namespace, name): (&str, &str),
    make: impl Fn(Option<Tree>) -> Result<Tree, ApiError>,
) -> Result<CompletedWrite, ApiError> {
    let name = Name { namespace, name };
    admission
        .write(kind, false, |ctx| match ctx.view.get(&plan::key_of(kind, name)) {
            Some(found) => plan::update(ctx, kind, name, make(Some(found.tree()))?),
            None => plan::create(ctx, kind, namespace, make(None)?),
        })
        .await
}

async fn obtain(
    admission: &Admission,
    authority: &Authority,
    http: &Http,
    order: &CertificateOrder,
) -> Result<(), OrderError> {
    let hosts: Vec<Identifier> = order.hosts.iter().cloned().map(Identifier::Dns).collect();
    let wanted = NewOrder::new(&hosts);
    let mut ordered = match authority.account(admission, http).await?.new_order(&wanted).await {
        Err(Error::Api(problem)) if is_unknown_account(&problem) => {
            authority.forget_account(admission).await?;
            authority.account(admission, http).await?.new_order(&wanted).await?
        }
        ordered => ordered?,
    };
    let answers = answers(&mut ordered).await?;
    if let Some(first) = answers.first() {
        record(admission, order, Progress::Answering(&answers)).await?;
        nodes::wait_for_challenge(admission, first).await.map_err(OrderError)?;
        let mut all = ordered.authorizations();
        while let Some(one) = all.next().await {
            let mut one = one?;
            if one.status == AuthorizationStatus::Pending
                && let Some(mut challenge) = one.challenge(ChallengeType::Http01)
            {
                challenge.set_ready().await?;
            }
        }
    }
    let fault = match ordered.poll_ready(&PATIENCE).await {
        Ok(OrderStatus::Ready) => None,
        Ok(_) => Some(OrderError("the ACME server rejected the order without a reason".to_owned())),
        Err(error) => Some(error.into()),
    };
    if let Some(fault) = fault {
        return Err(fault_of_hosts(&mut ordered).await.unwrap_or(fault));
    }
    let names = order.hosts.iter().cloned().collect();
    let (key, request) = dhow_pki::new_host_csr(names).map_err(|error| OrderError(Chain(&error).to_string()))?;
    ordered.finalize_csr(&request).await?;
    let chain = ordered.poll_certificate(&PATIENCE).await?;
    let facts = dhow_pki::certificate_info_pem(&chain).map_err(|error| OrderError(Chain(&error).to_string()))?;
    let life_ms = facts.not_after.ms_since(facts.not_before);
    keep(admission, order, IssuedCertificate { chain: &chain, key: &key, life_ms, at: now() }).await
}

async fn keep(
    admission: &Admission,
    order: &CertificateOrder,
    issued: IssuedCertificate<'_>,
) -> Result<(), OrderError> {
    let foreign =
        || ApiError::conflict("secrets", &order.secret, "another client stored a certificate in it in the meantime");
    let written = put(admission, &SECRET, (&order.namespace, &order.secret), |found| {
        order.fill(found, issued).ok_or_else(foreign)
    });
    written.await?;
    Ok(())
}

/// What the authority is to find at the hosts that it does not remember.
async fn answers(order: &mut Order) -> Result<Vec<ChallengeAnswer>, OrderError> {
    let mut all = order.authorizations();
    let mut answers = Vec::new();
    while let Some(one) = all.next().await {
        let mut one = one?;
        if one.status != AuthorizationStatus::Pending {
            continue;
        }
        let host = one.identifier().to_string();
        let Some(challenge) = one.challenge(ChallengeType::Http01) else {
            return Err(OrderError(format!(
                "the ACME server offers no HTTP-01 challenge for `{host}`, and no other type is supported"
            )));
        };
        let text = challenge.key_authorization().as_str().to_owned();
        answers.push(ChallengeAnswer { host, token: challenge.token.clone(), text });
    }
    Ok(answers)
}

/// What the authority did not like at the hosts.
async fn fault_of_hosts(order: &mut Order) -> Option<OrderError> {
    let mut all = order.authorizations();
    let mut found = Vec::new();
    while let Some(Ok(mut one)) = all.next().await {
        let host = one.identifier().to_string();
        let Ok(state) = one.refresh().await else { continue };
        found.extend(state.challenges.iter().filter_map(|challenge| challenge.error.as_ref()).map(|problem| {
            let why = words(problem);
            format!("the HTTP-01 challenge failed for `{host}`, whose port 80 must reach the nodes: {why}")
        }));
    }
    (!found.is_empty()).then(|| OrderError(found.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_checked() {
        for (text, good) in
            [("a@example.com", true), ("a@localhost", false), ("example.com", false), ("a@b.c d", false)]
        {
            assert_eq!(parse_email(text).is_ok(), good, "{text}");
        }
        for (text, good) in [(LETS_ENCRYPT, true), ("http://ca.test/dir", false), ("ca.test", false), ("", false)] {
            assert_eq!(parse_directory(text).is_ok(), good, "{text}");
        }
    }
}
