//! Writes Pod statuses to the API server and deletes Pods.

use bytes::Bytes;
use dhow_agent::{PodRef, Written};
use dhow_api::Tree;
use dhow_client::{Client, ClientError, Response, resource_path};
use dhow_types::Chain;
use http::Method;
use serde_json::json;

const JSON: &str = "application/json";
const STATUSES_PATH: &str = "/dhow/v1/statuses";
/// A body of statuses ends after so much: the control node takes three times that.
const STATUSES_BYTES: usize = 1 << 20;

/// Writes the statuses of pods, which are JSON, and tells how it went for each.
pub(crate) async fn write_statuses(client: &Client, news: Vec<(PodRef, String)>) -> Vec<(PodRef, Written)> {
    let (mut news, mut told) = (news.into_iter().peekable(), Vec::new());
    while news.peek().is_some() {
        let (mut pods, mut body) = (Vec::new(), String::new());
        while body.len() < STATUSES_BYTES
            && let Some((pod, status)) = news.next()
        {
            let [namespace, name, uid] = [&*pod.namespace, &*pod.name, pod.uid.as_str()].map(Tree::from);
            body.push(if body.is_empty() { '[' } else { ',' });
            body.push_str(&format!(r#"{{"namespace":{namespace},"name":{name},"uid":{uid},"status":{status}}}"#));
            pods.push(pod);
        }
        body.push(']');
        let body = Bytes::from(body);
        let answer = client.request(Method::POST, STATUSES_PATH, JSON, Some((JSON, body))).await;
        told.extend(outcomes(pods, answer));
    }
    told
}

/// The answer is a list in the order of the pods: nothing for what is written, else the `Status` that says why not.
fn outcomes(pods: Vec<PodRef>, answer: Result<Response, ClientError>) -> Vec<(PodRef, Written)> {
    let refusals: Vec<Tree> = match answer {
        Ok(answer) if answer.status.is_success() => serde_json::from_slice(&answer.body).unwrap_or_default(),
        Ok(answer) => {
            tracing::warn!(
                status = answer.status.as_u16(),
                body = shown(&answer.body),
                "Pod status updates were rejected"
            );
            Vec::new()
        }
        Err(err) => {
            tracing::debug!(err = %Chain(&err), "updating Pod statuses failed");
            Vec::new()
        }
    };
    let mut refusals = refusals.into_iter();
    let told = pods.into_iter().map(|pod| {
        let outcome = match refusals.next() {
            Some(Tree::Null) => Written::Ok,
            Some(refusal) if refusal["code"] == 404 => Written::Gone,
            Some(refusal) => {
                tracing::warn!(namespace = %pod.namespace, name = %pod.name, %refusal, "Pod status update was rejected");
                Written::Retry
            }
            None => Written::Retry,
        };
        (pod, outcome)
    });
    told.collect()
}

/// Deletes a pod for good, if it still has this uid.
pub(crate) async fn delete_pod(client: &Client, pod: &PodRef) -> Written {
    let options = json!({
        "apiVersion": "v1",
        "kind": "DeleteOptions",
        "gracePeriodSeconds": 0,
        "preconditions": {"uid": pod.uid.as_str()},
    });
    let body = Bytes::from(options.to_string());
    let path = resource_path("", "v1", "pods", Some(&pod.namespace), Some(&pod.name));
    match client.request(Method::DELETE, &path, JSON, Some((JSON, body))).await {
        Ok(answer) if answer.status.is_success() => Written::Ok,
        // At 409 another pod has the name.
        Ok(answer) if matches!(answer.status.as_u16(), 404 | 409) => Written::Gone,
        Ok(answer) => {
            let body = shown(&answer.body);
            let (namespace, name) = (&pod.namespace, &pod.name);
            tracing::warn!(namespace, name, status = answer.status.as_u16(), body, "Pod deletion was rejected");
            Written::Retry
        }
        Err(err) => {
            tracing::debug!(namespace = %pod.namespace, name = %pod.name, err = %Chain(&err), "deleting a Pod failed");
            Written::Retry
        }
    }
}

/// The beginning of an answer, for the log.
fn shown(body: &[u8]) -> String {
    String::from_utf8_lossy(&body[..body.len().min(500)]).into_owned()
}
