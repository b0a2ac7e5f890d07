//! Renews certificates early when their authority advises it, as before a revocation (ARI, RFC 9773).
//!
//! The requests need no account. The ACME library offers them only with one, and with a further date parser.

use super::transport::{Http, retry_after};
use super::{Authority, put};
use crate::admission::Admission;
use crate::clock::now;
use bytes::Bytes;
use dhow_api::kinds::SECRET;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_controllers::{RenewalWindow, advance_renewal, chain_before_renewal};
use dhow_state::Object;
use dhow_types::{Backoff, Time};
use http::{Request, Response, StatusCode};
use instant_acme::BodyWrapper;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tracing::{debug, info};

const DUTY: &str = "asking the ACME server when to renew certificates";
/// The time between two checks of all certificates, unless the server asks for another.
const INTERVAL: Duration = Duration::from_secs(6 * 3600);
/// The bounds of that time. The lower one limits how often a server can cause an order.
const INTERVAL_MIN: Duration = Duration::from_secs(3600);
const INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);
/// The delays after failed checks.
const RETRY: Backoff = Backoff::new(Duration::from_secs(60), INTERVAL_MIN);
/// The pause after each request, which keeps many certificates from reaching a rate limit.
const PAUSE: Duration = Duration::from_millis(100);

/// Checks the certificates whenever this member becomes the leader, and periodically while it leads.
pub(crate) async fn follow_renewal_info(admission: Arc<Admission>, authority: Arc<Authority>) {
    let store = &admission.store;
    while store.wait_until_leading().await {
        let periodically = async {
            // A new leader may not have applied the last writes yet. Without them, a later check finds the rest.
            store.barrier().await.ok();
            let mut backoff = RETRY;
            loop {
                match store.health.duties.report(DUTY, check_all(&admission, &authority).await) {
                    Some(interval) => {
                        backoff = RETRY;
                        sleep(interval).await;
                    }
                    None => sleep(backoff.next_delay()).await,
                }
            }
        };
        tokio::select! {
            () = store.wait_until_deposed() => {}
            () = periodically => {}
        }
        store.health.duties.clear(DUTY);
    }
}

/// Returns the time until the next check.
async fn check_all(admission: &Admission, authority: &Authority) -> Result<Duration, String> {
    let is_tls = |secret: &&Arc<Object>| secret.index.field("type") == Some("kubernetes.io/tls");
    let secrets: Vec<_> = admission.store.replica.state().list("secrets", None).filter(is_tls).cloned().collect();
    let directory = authority.directory().to_owned();
    let with_id = move |secret: Arc<Object>| {
        let id = dhow_pki::renewal_id(&chain_before_renewal(&secret.tree(), &directory, now())?)?;
        Some((secret, id))
    };
    let issued = dhow_tasks::spawn_blocking(move || secrets.into_iter().filter_map(with_id).collect::<Vec<_>>());
    let issued = issued.await.map_err(|error| error.to_string())?;
    if issued.is_empty() {
        return Ok(INTERVAL);
    }
    let http = authority.http();
    let directory = json_of(&get(&http, authority.directory()).await?);
    let Some(base) = directory["renewalInfo"].as_str() else { return Ok(INTERVAL) };
    let mut asked = None;
    for (secret, id) in issued {
        let answer = get(&http, &format!("{}/{id}", base.trim_end_matches('/'))).await?;
        asked = asked.max(retry_after(answer.headers(), now()));
        match window_of(&json_of(&answer)) {
            Some(window) => advance(admission, &secret, window).await.map_err(|error| error.message)?,
            None => debug!(id, status = %answer.status(), "the ACME server gave no renewal window for a certificate"),
        }
        sleep(PAUSE).await;
    }
    Ok(asked.map_or(INTERVAL, |at| Duration::from_millis(at.ms_since(now())).clamp(INTERVAL_MIN, INTERVAL_MAX)))
}

/// Fails only if the server cannot answer now, so that one unknown certificate does not keep others unchecked.
async fn get(http: &Http, url: &str) -> Result<Response<Bytes>, String> {
    let failed = |why: String| format!("requesting `{url}`: {why}");
    let request = Request::get(url).body(BodyWrapper::default()).map_err(|error| failed(error.to_string()))?;
    let answer = http.send(request).await.map_err(failed)?;
    let status = answer.status();
    if status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error() {
        return Err(failed(status.to_string()));
    }
    Ok(answer)
}

fn json_of(answer: &Response<Bytes>) -> Tree {
    serde_json::from_slice(answer.body()).unwrap_or_default()
}

fn window_of(info: &Tree) -> Option<RenewalWindow> {
    let time = |path| Time::parse(meta::text(info, path)).ok();
    Some(RenewalWindow { start: time("suggestedWindow.start")?, end: time("suggestedWindow.end")? })
}

async fn advance(admission: &Admission, checked: &Object, window: RenewalWindow) -> Result<(), ApiError> {
    let before = checked.tree();
    if advance_renewal(&before, window).is_none() {
        return Ok(());
    }
    let namespace = &*checked.key.namespace;
    let secret = &*checked.key.name;
    let written = put(admission, &SECRET, (namespace, secret), |found| {
        let found = found.ok_or_else(|| ApiError::not_found("secrets", secret))?;
        let is_same_certificate = found["data"] == before["data"];
        Ok(advance_renewal(&found, window).filter(|_| is_same_certificate).unwrap_or(found))
    });
    written.await?;
    info!(namespace, secret, before = %window.end, "the ACME server advises to renew a certificate early");
    Ok(())
}
