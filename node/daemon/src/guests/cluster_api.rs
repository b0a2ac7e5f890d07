//! Calls the API server for programs that import `dhow:kubernetes`, with the permissions of each Pod's ServiceAccount.
//!
//! The token is the one in the Pod's files, and is likewise fetched on first use. All Pods share one connection. It is
//! separate from the agent's own, which has the node's permissions.

mod request;
mod watch;

use std::fmt;

use dhow_agent::volumes::{self, api_access};
use dhow_client::{Client, ClientError};
use dhow_engine::{ApiAnswer, ApiCall, ApiFailure, ApiKind, ApiSelection, ApiWatch, ClusterApi};
use dhow_tasks::Shares;
use dhow_types::{Chain, Uid};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::guests::credentials::LateCredentials;
use crate::guests::request_limit::RequestLimit;
use crate::volumes::tokens::TokenError;
use request::Request;
use watch::WatchRelay;

/// Calls that are under way for all guests of the node; others wait.
const CALLS_MAX: usize = 32;
/// The longest answer. All calls together hold this many times [`CALLS_MAX`] at most: 256 MiB.
const ANSWER_BYTES_MAX: usize = 8 << 20;
/// Watches of all guests of the node; beyond a namespace's share they are refused. A server opens 1000 streams on a
/// connection, and calls need some.
const WATCHES_MAX: usize = 900;
/// Events that wait for a guest, each with an object of up to 1.5 MiB. Further ones stay with the server, until it closes the
/// watch, which goes on where it was.
const EVENTS_MAX: usize = 1;

/// The way to the API server.
pub(crate) struct ApiCalls {
    credentials: LateCredentials,
    turns: RequestLimit,
    watches: Shares,
}

impl fmt::Debug for ApiCalls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ApiCalls")
    }
}

impl ApiCalls {
    /// Calls from the runtime that it is made in.
    pub(crate) fn new(credentials: LateCredentials) -> Self {
        Self { credentials, turns: RequestLimit::new(CALLS_MAX), watches: Shares::new(WATCHES_MAX) }
    }
}

impl ClusterApi for ApiCalls {
    fn call(&self, pod: &Uid, kind: &ApiKind, call: ApiCall) -> ApiAnswer {
        let caller = Caller { credentials: self.credentials.clone(), pod: pod.clone() };
        let request = Request::new(kind, call);
        let answer = self.turns.take(&caller.namespace(), async move { send(&caller, request?).await });
        Box::pin(async move { answer.await.unwrap_or_else(|err| Err(unavailable(err))) })
    }

    fn watch(&self, pod: &Uid, kind: &ApiKind, selection: ApiSelection) -> ApiWatch {
        let caller = Caller { credentials: self.credentials.clone(), pod: pod.clone() };
        let path = request::list_path(kind, &selection);
        #[expect(clippy::disallowed_methods, reason = "one for each watch, which has a share")]
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let place = self.watches.take(&caller.namespace());
        let follow = async move {
            match place {
                Some(_place) => WatchRelay::new(caller, path, sender).run().await,
                // The guest may have closed it meanwhile.
                None => drop(sender.send(Err(too_many())).await),
            }
        };
        let mut source = JoinSet::new();
        source.spawn_on(dhow_heap::inherit(follow), self.turns.agent());
        ApiWatch { events, source }
    }
}

async fn send(
    caller: &Caller,
    Request { method, path, body, without_namespace }: Request,
) -> Result<String, ApiFailure> {
    let client = caller.client().await?;
    let answer = client.text(method, &path, body).await.map_err(failure).map_err(|mut failure| {
        if without_namespace && matches!(failure.code, 403..=405) {
            failure.message.push_str(" (the object has no `metadata.namespace`)");
        }
        failure
    })?;
    std::str::from_utf8(&answer).map(str::to_owned).map_err(unavailable)
}

/// A pod whose program calls.
struct Caller {
    credentials: LateCredentials,
    pod: Uid,
}

impl Caller {
    /// Empty if the Pod no longer exists; its requests then fail at once.
    fn namespace(&self) -> String {
        let credentials = self.credentials.get().ok();
        let pod =
            credentials.and_then(|credentials| credentials.sandboxes.with(&self.pod, |sandbox| sandbox.pod.clone()));
        pod.and_then(|pod| pod.metadata.namespace.clone()).unwrap_or_default()
    }

    /// A client that has the rights of the pod's service account, and no others.
    async fn client(&self) -> Result<Client, ApiFailure> {
        let credentials = self.credentials.get().map_err(unavailable)?;
        let pod = credentials.sandboxes.with(&self.pod, |sandbox| sandbox.pod.clone());
        let pod = pod.ok_or_else(|| ApiFailure::new(401, "Unauthorized", "the Pod no longer exists"))?;
        let alone = api_access::alone(&pod);
        let wish = volumes::references(&alone).tokens.pop_first().expect("the volume projects a token");
        let token = credentials.mounter.tokens.one(&self.pod, &alone, &wish).await.map_err(no_token)?;
        Ok(credentials.client.for_bearer(token, ANSWER_BYTES_MAX))
    }
}

/// The API's own word is passed on: a guest has to know whether it is worth another try.
fn no_token(err: TokenError) -> ApiFailure {
    let message = Chain(&err).to_string();
    match err {
        TokenError::Client(err) => ApiFailure { message, ..failure(err) },
        TokenError::Empty => unavailable(err),
    }
}

/// Whether the same request may be answered later.
fn may_pass(code: u16) -> bool {
    matches!(code, 429 | 500..)
}

fn too_many() -> ApiFailure {
    let message = format!("this namespace has used up its share of the node's {WATCHES_MAX} watches");
    ApiFailure::new(429, "TooManyRequests", message)
}

fn failure(err: ClientError) -> ApiFailure {
    let (code, reason) = match &err {
        ClientError::Api(status) => return ApiFailure::new(status.code, &status.reason, &*status.message),
        // A name or a selector is too long for a path.
        ClientError::Request(_) => (400, "BadRequest"),
        ClientError::TooLong { .. } => (413, "RequestEntityTooLarge"),
        ClientError::Unanswered(_) => (504, "Timeout"),
        _ => return unavailable(err),
    };
    ApiFailure::new(code, reason, Chain(&err).to_string())
}

fn unavailable(err: impl std::error::Error + 'static) -> ApiFailure {
    ApiFailure::new(503, "ServiceUnavailable", Chain(&err).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_client::Status;

    #[test]
    fn a_token_that_cannot_be_had_yet_is_worth_another_try() {
        let refused = |code| {
            let status = Status { code, reason: "Reason".to_owned(), message: "no".to_owned(), tree: None };
            ClientError::Api(Box::new(status))
        };
        let server = "s".to_owned();
        let source = std::io::ErrorKind::ConnectionRefused.into();
        for (err, code, passes) in [
            (TokenError::Client(ClientError::Connect { server, source }), 503, true),
            (TokenError::Client(refused(403)), 403, false),
            (TokenError::Client(refused(500)), 500, true),
            (TokenError::Empty, 503, true),
        ] {
            let failure = no_token(err);
            assert_eq!((failure.code, may_pass(failure.code)), (code, passes), "{failure:?}");
            assert!(failure.message.starts_with("failed to fetch token: "), "{failure:?}");
        }
    }
}
