//! Checks that the nodes serve a challenge before the ACME server is asked to validate it.

use super::RESPONSE_BYTES_MAX;
use crate::admission::Admission;
use bytes::Bytes;
use dhow_controllers::{ChallengeAnswer, challenge_address};
use futures_util::future::join_all;
use http::Request;
use http_body_util::Empty;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

/// How long it may take until a node listens, and all of them answer. After that the authority may find out: a control node
/// does not reach each node that the world reaches.
const WAIT_MAX: Duration = Duration::from_secs(15);
/// How often they are asked.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// How long one may take.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// Nodes that are asked. In a larger cluster the others learn the same at the same time.
const ASKED_MAX: usize = 32;

/// Waits until the nodes that listen for Ingresses answer.
pub(super) async fn wait_for_challenge(admission: &Admission, answer: &ChallengeAnswer) -> Result<(), String> {
    let end = Instant::now() + WAIT_MAX;
    loop {
        let addresses: Vec<SocketAddr> = {
            let state = admission.store.replica.state();
            state.list("nodes", None).filter_map(|node| challenge_address(&node.tree())).take(ASKED_MAX).collect()
        };
        let asked = join_all(addresses.iter().map(|address| answers(*address, answer))).await;
        if !addresses.is_empty() && asked.iter().all(|good| *good) {
            return Ok(());
        }
        if Instant::now() >= end {
            let silent: Vec<&SocketAddr> =
                addresses.iter().zip(&asked).filter(|(_, good)| !**good).map(|(address, _)| address).collect();
            tracing::debug!(?silent, host = answer.host, "some nodes did not serve the challenge to this control node");
            return match addresses.is_empty() {
                true => Err("no ready node listens on port 80 or on its substitute port".to_owned()),
                false => Ok(()),
            };
        }
        sleep(ASK_EVERY).await;
    }
}

async fn answers(address: SocketAddr, answer: &ChallengeAnswer) -> bool {
    let ChallengeAnswer { host, token, text } = answer;
    let ask = async {
        let request = Request::get(format!("http://{host}/.well-known/acme-challenge/{token}"));
        let request = request.body(Empty::<Bytes>::new()).map_err(|error| error.to_string())?;
        let stream = TcpStream::connect(address).await.map_err(|error| error.to_string())?;
        dhow_http::exchange(stream, request, RESPONSE_BYTES_MAX).await.map_err(|error| error.to_string())
    };
    matches!(timeout(ANSWER_MAX, ask).await, Ok(Ok(found)) if *found.body() == text.as_bytes())
}
