//! Queries the metrics APIs that adapters serve: `custom.metrics.k8s.io` and `external.metrics.k8s.io`.
//!
//! Like any client's, the requests go through this server's own API, which proxies them to the adapter.

use crate::clock::now;
use crate::metrics::Metrics;
use dhow_api::kinds::Kinds;
use dhow_api::quantity::Quantity;
use dhow_api::{Tree, meta};
use dhow_client::{Client, escape};
use dhow_controllers::{Answer, Measurement, Question};
use dhow_pki::{Subject, Usage};
use dhow_types::{Chain, Time};
use std::time::Duration;
use tokio::time::timeout;

const CUSTOM: &str = "custom.metrics.k8s.io";
const EXTERNAL: &str = "external.metrics.k8s.io";
/// Who asks: adapters' charts give leave to this account.
const ASKER: &str = "system:serviceaccount:kube-system:horizontal-pod-autoscaler";
/// How long the certificate for one question is valid.
const CERTIFICATE_MS: u64 = 300_000;
/// How long an adapter may take.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// The time over which a value was taken that does not say it, as with Kubernetes.
const WINDOW_MS: u64 = 60_000;

/// Asks the adapter that a question is for.
pub(crate) async fn answer(metrics: &Metrics, question: &Question) -> Answer {
    let (group, path) = path(&metrics.store.kinds(), question)?;
    let Some(version) = version(metrics, group) else { return Err(missing(group, question)) };
    let list = timeout(ANSWER_MAX, get(metrics, &format!("/apis/{group}/{version}/{path}"))).await;
    let list = list.map_err(|_| format!("{group} did not respond"))??;
    Ok(meta::list(&list, "items").iter().filter_map(value).collect())
}

/// The version of a group that an adapter serves, the newest if there are several.
fn version(metrics: &Metrics, group: &str) -> Option<String> {
    let state = metrics.store.replica.state();
    let served = state.list("apiservices.apiregistration.k8s.io", None).filter_map(|service| {
        let spec = service.part("spec");
        let is_served = meta::text(&spec, "group") == group && meta::at(&spec, "service").is_some();
        is_served.then(|| meta::text(&spec, "version").to_owned())
    });
    served.max()
}

/// What a client of Kubernetes hears if nobody serves the group.
fn missing(group: &str, question: &Question) -> String {
    match question {
        Question::External { metric, .. } => {
            format!("the server could not find the requested resource (get {metric}.{group})")
        }
        _ => format!("no custom metrics API ({group}) registered"),
    }
}

/// The group that a question is for, and the path below its version.
fn path(kinds: &Kinds, question: &Question) -> Result<(&'static str, String), String> {
    Ok(match question {
        Question::Pods { namespace, selector, metric, series } => {
            let query = format!("labelSelector={}&metricLabelSelector={}", escape(selector), escape(series));
            (CUSTOM, format!("namespaces/{namespace}/pods/*/{}?{query}", escape(metric)))
        }
        Question::Object { namespace, api_version, kind, name, metric, series } => {
            let query = format!("metricLabelSelector={}", escape(series));
            if (api_version.as_str(), kind.as_str()) == ("v1", "Namespace") {
                return Ok((CUSTOM, format!("namespaces/{namespace}/metrics/{}?{query}", escape(metric))));
            }
            let group = api_version.split_once('/').map_or("", |(group, _)| group);
            let found = kinds.all().iter().find(|known| (known.group(), known.kind()) == (group, kind.as_str()));
            let resource = found.ok_or_else(|| format!("no matches for kind {kind:?} in group {group:?}"))?.resource();
            (CUSTOM, format!("namespaces/{namespace}/{resource}/{name}/{}?{query}", escape(metric)))
        }
        Question::External { namespace, metric, series } => {
            (EXTERNAL, format!("namespaces/{namespace}/{}?labelSelector={}", escape(metric), escape(series)))
        }
        Question::Resource { .. } | Question::Http { .. } => {
            return Err("this metric is served by the nodes, not by an adapter".to_owned());
        }
    })
}

async fn get(metrics: &Metrics, path: &str) -> Result<Tree, String> {
    let subject = Subject { common_name: ASKER.to_owned(), organizations: Vec::new() };
    let identity = metrics.certs.ca().signer.issue(&subject, &[], Usage::Client, now(), CERTIFICATE_MS);
    let config = dhow_client::Config {
        server: metrics.url.clone(),
        others: Vec::new(),
        ca_pem: Some(metrics.certs.ca_pem()),
        identity: Some(identity.map_err(|error| Chain(&error).to_string())?),
        token: None,
        namespace: "default".to_owned(),
    };
    let client = Client::new(config).map_err(|error| Chain(&error).to_string())?;
    client.get(path).await.map_err(|error| Chain(&error).to_string())
}

/// A value of either API.
fn value(item: &Tree) -> Option<Measurement> {
    let amount = match item.get("value")? {
        Tree::String(text) => Quantity::parse(text).ok()?,
        number => Quantity::parse(&number.to_string()).ok()?,
    };
    let window_s = item.get("windowSeconds").or_else(|| item.get("window")).and_then(Tree::as_u64);
    Some(Measurement {
        object: meta::text(item, "describedObject.name").to_owned(),
        container: String::new(),
        milli: i64::try_from(amount.milli()).unwrap_or(i64::MAX),
        at: Time::parse(meta::text(item, "timestamp")).unwrap_or_default(),
        window_ms: window_s.map_or(WINDOW_MS, |seconds| seconds.saturating_mul(1000)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn names_of_metrics_stay_one_part_of_the_path() {
        let external = |metric: &str| {
            let namespace = "a".to_owned();
            let series = "queue=jobs".to_owned();
            path(Kinds::built_in(), &Question::External { namespace, metric: metric.to_owned(), series }).unwrap().1
        };
        assert_eq!(external("depth"), "namespaces/a/depth?labelSelector=queue%3Djobs");
        assert_eq!(external("depth? in %"), "namespaces/a/depth%3F%20in%20%25?labelSelector=queue%3Djobs");
    }

    #[test]
    fn values_of_both_apis_are_read() {
        let custom = json!({"describedObject": {"kind": "Pod", "name": "web-1"}, "metric": {"name": "jobs"},
            "timestamp": "2026-01-02T03:04:05Z", "windowSeconds": 30, "value": "1500m"});
        let external =
            json!({"metricName": "queue", "metricLabels": {}, "timestamp": "2026-01-02T03:04:05Z", "value": "7"});
        let read = |item: &Tree| value(item).map(|value| (value.object, value.milli, value.window_ms));
        assert_eq!(read(&custom), Some(("web-1".to_owned(), 1500, 30_000)));
        assert_eq!(read(&external), Some((String::new(), 7000, 60_000)));
        assert_eq!(read(&json!({"value": "much"})), None);
    }
}
