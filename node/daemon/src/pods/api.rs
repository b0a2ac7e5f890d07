//! Writes Pod statuses to the API server and deletes Pods.

use bytes::Bytes;
use dhow_agent::{PodRef, Written};
use dhow_api::Tree;
use dhow_client::{Client, ClientError, Response, resource_path};
use dhow_tasks::Duties;
use dhow_types::Chain;
use http::Method;
use serde_json::json;

const JSON: &str = "application/json";
const STATUSES_PATH: &str = "/dhow/v1/statuses";
/// A body of statuses ends after so much: the control node takes three times that.
const STATUSES_BYTES: usize = 1 << 20;
const WRITING: &str = "updating a Pod's status";

/// Writes the statuses of pods, which are JSON, and tells how it went for each.
pub(crate) async fn write_statuses(
    client: &Client,
    duties: &Duties,
    news: &[(PodRef, String)],
) -> Vec<(PodRef, Written)> {
    let mut news = news.iter().peekable();
    let mut told = Vec::new();
    while news.peek().is_some() {
        let mut pods = Vec::new();
        let mut body = String::new();
        while body.len() < STATUSES_BYTES
            && let Some((pod, status)) = news.next()
        {
            let [namespace, name, uid] = [&*pod.namespace, &*pod.name, pod.uid.as_str()].map(Tree::from);
            body.push(if body.is_empty() { '[' } else { ',' });
            body.push_str(&format!(r#"{{"namespace":{namespace},"name":{name},"uid":{uid},"status":{status}}}"#));
            pods.push(pod.clone());
        }
        body.push(']');
        let body = Bytes::from(body);
        let answer = client.request(Method::POST, STATUSES_PATH, JSON, Some((JSON, body))).await;
        told.extend(outcomes(duties, pods, answer));
    }
    told
}

/// The answer is a list in the order of the pods: nothing for what is written, else the `Status` that says why not.
fn outcomes(duties: &Duties, pods: Vec<PodRef>, answer: Result<Response, ClientError>) -> Vec<(PodRef, Written)> {
    let refusals: Vec<Tree> = match answer {
        Ok(answer) if answer.status.is_success() => serde_json::from_slice(&answer.body).unwrap_or_default(),
        Ok(answer) => {
            note_refusal(duties, WRITING, answer.status.as_u16().into(), &shown(&answer.body));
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
                let why = format!("{}/{}: {}", pod.namespace, pod.name, dhow_api::meta::text(&refusal, "message"));
                note_refusal(duties, WRITING, refusal["code"].as_u64().unwrap_or(0), &why);
                Written::Retry
            }
            None => Written::Retry,
        };
        (pod, outcome)
    });
    told.collect()
}

/// A conflict, or a control plane that is busy or has no leader, is no fault of this duty.
fn note_refusal(duties: &Duties, duty: &str, code: u64, why: &str) {
    match code {
        // The status reports a refused certificate for the whole machine.
        401 | 409 | 429 | 503 | 504 => tracing::warn!(code, why, "{duty} failed, retrying"),
        _ => duties.note_failure(duty, format_args!("status {code}, {why}")),
    }
}

/// Deletes a pod for good, if it still has this uid.
pub(crate) async fn delete_pod(client: &Client, duties: &Duties, pod: &PodRef) -> Written {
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
            let why = format!("{}/{}: {}", pod.namespace, pod.name, shown(&answer.body));
            note_refusal(duties, "deleting a stopped Pod", answer.status.as_u16().into(), &why);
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
