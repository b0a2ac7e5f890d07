//! Builds the query for each entry of `spec.metrics` and evaluates the result.

use super::replicas::{MetricResult, TargetPods, UsageTarget};
use crate::metrics::{Answer, Measurement, Question};
use crate::views::{Goal, Identifier, Metric, Source};
use dhow_api::kinds::HTTP_METRICS;
use dhow_api::quantity::Quantity;
use dhow_api::{Tree, meta};
use dhow_types::ColdSort as _;
use serde_json::json;

/// The result of one metric.
pub(super) struct Proposal {
    pub(super) replicas: i64,
    /// The metric in an event.
    pub(super) name: String,
    /// The entry of `status.currentMetrics`.
    pub(super) status: Tree,
}

/// Why a metric has no result.
pub(super) struct Fault {
    /// Of the condition and the event.
    pub(super) reason: &'static str,
    pub(super) message: String,
    /// The message as it goes into the sum of all faults.
    pub(super) summary: String,
}

/// The question behind a metric.
pub(super) fn question(metric: &Metric, namespace: &str, selector: &str) -> Question {
    let namespace = namespace.to_owned();
    let selector = selector.to_owned();
    match &metric.source {
        Source::Resource { name, .. } => Question::Resource { namespace, selector, resource: name.clone() },
        Source::Pods(id) if is_http(id) => Question::Http { namespace, selector, metric: id.name.clone() },
        Source::Pods(id) => Question::Pods { namespace, selector, metric: id.name.clone(), series: id.series() },
        Source::Object { described, metric: id } => Question::Object {
            namespace,
            api_version: described.api_version.clone(),
            kind: described.kind.clone(),
            name: described.name.clone(),
            metric: id.name.clone(),
            series: id.series(),
        },
        Source::External(id) => Question::External { namespace, metric: id.name.clone(), series: id.series() },
    }
}

/// Whether a metric of pods is one that their nodes count.
pub(super) fn is_http(id: &Identifier) -> bool {
    HTTP_METRICS.contains(&&*id.name)
}

/// The number of replicas that a metric asks for.
pub(super) fn judge(
    metric: &Metric,
    namespace: &str,
    target_pods: &TargetPods<'_>,
    answer: &Answer,
) -> Result<Proposal, Fault> {
    match &metric.source {
        Source::Resource { name, container } => {
            by_resource(metric.goal, name, container.as_deref(), target_pods, answer)
        }
        Source::Pods(id) => {
            let fault = |why: String| Fault::new("FailedGetPodsMetric", "pods metric value", why);
            let unable = |why: String| fault(format!("unable to get metric {}: {why}", id.name));
            if is_http(id) && answer.as_ref().is_ok_and(Vec::is_empty) {
                return Err(unable(NO_SERVER.to_owned()));
            }
            let values = values(answer, "custom").map_err(unable)?;
            let Goal::Average(goal) = metric.goal else { return Err(fault(NO_TARGET.to_owned())) };
            let judged = target_pods.by_use(values, &UsageTarget::Average(goal), false).map_err(fault)?;
            let current = json!({"averageValue": amount(judged.value)});
            let status = json!({"type": "Pods", "pods": {"metric": id.tree(), "current": current}});
            Ok(Proposal { replicas: judged.replicas, name: format!("pods metric {}", id.name), status })
        }
        Source::Object { described, metric: id } => {
            let fault = |why: String| Fault::new("FailedGetObjectMetric", "object metric value", why);
            let at = format!("on {} {namespace}/{}", described.kind, described.name);
            let unable = |why: String| fault(format!("unable to get metric {}: {why} {at}", id.name));
            let value = sum(values(answer, "custom").map_err(unable)?);
            let (judged, name, current) = match metric.goal {
                Goal::Value(goal) => {
                    let judged = target_pods.by_value(value, goal).map_err(fault)?;
                    let name = format!("{} metric {}", described.kind, id.name);
                    (judged, name, json!({"value": amount(judged.value)}))
                }
                Goal::Average(goal) => {
                    let judged = target_pods.by_share(value, goal);
                    (judged, id.in_words(), json!({"averageValue": amount(judged.value)}))
                }
                _ => return Err(fault(format!("invalid object metric source: {NO_TARGET}"))),
            };
            let described =
                json!({"kind": described.kind, "name": described.name, "apiVersion": described.api_version});
            let object = json!({"metric": id.tree(), "current": current, "describedObject": described});
            Ok(Proposal { replicas: judged.replicas, name, status: json!({"type": "Object", "object": object}) })
        }
        Source::External(id) => {
            let fault =
                |why: String| Fault::new("FailedGetExternalMetric", &format!("{} external metric value", id.name), why);
            let what = format!("{namespace}/{}/{}", id.name, selector_words(id.selector.as_ref()));
            let unable = |why: String| fault(format!("unable to get external metric {what}: {why}"));
            let value = sum(values(answer, "external").map_err(unable)?);
            let (judged, current) = match metric.goal {
                Goal::Value(goal) => {
                    let judged = target_pods.by_value(value, goal).map_err(fault)?;
                    (judged, json!({"value": amount(judged.value)}))
                }
                Goal::Average(goal) => {
                    let judged = target_pods.by_share(value, goal);
                    (judged, json!({"averageValue": amount(judged.value)}))
                }
                _ => return Err(fault(format!("invalid external metric source: {NO_TARGET}"))),
            };
            let status = json!({"type": "External", "external": {"metric": id.tree(), "current": current}});
            Ok(Proposal { replicas: judged.replicas, name: id.in_words(), status })
        }
    }
}

const NO_SERVER: &str =
    "no running Pod handles HTTP requests or listens on a TCP port, or their nodes do not report it";
const NO_TARGET: &str = "neither a value target nor an average value target was set";

fn by_resource(
    goal: Goal,
    resource: &str,
    container: Option<&str>,
    target_pods: &TargetPods<'_>,
    answer: &Answer,
) -> Result<Proposal, Fault> {
    let (reason, summary) = match container {
        Some(container) => ("FailedGetContainerResourceMetric", format!("{container} container metric value")),
        None => ("FailedGetResourceMetric", format!("{resource} resource metric value")),
    };
    let of = if let Goal::Average(_) = goal { "usage" } else { "utilization" };
    let fault = |why: String| Fault::new(reason, &summary, format!("failed to get {resource} {of}: {why}"));
    let unable = |why: String| fault(format!("unable to get metrics for resource {resource}: {why}"));
    let mut values = values(answer, "resource").map_err(unable)?.to_vec();
    values.retain(|value| container.is_none_or(|container| container == value.container));
    let requests = || target_pods.requests(resource, container);
    let usage_target = match goal {
        Goal::Average(goal) => UsageTarget::Average(goal),
        Goal::Utilization(percent) => UsageTarget::Requests { percent, of: requests().map_err(fault)? },
        _ => {
            let why = "invalid resource metric source: neither an average utilization target nor an average value \
                       (usage) target was set";
            return Err(Fault::new(reason, &summary, why.to_owned()));
        }
    };
    let judged = target_pods.by_use(&values, &usage_target, resource == "cpu").map_err(fault)?;
    let mut current = json!({"averageValue": resource_amount(resource, judged)});
    let in_container = if container.is_some() { " container" } else { "" };
    let name = match judged.percent {
        Some(percent) => {
            current["averageUtilization"] = percent.into();
            format!("{resource}{in_container} resource utilization (percentage of request)")
        }
        None => format!("{resource} resource"),
    };
    let status = match container {
        Some(container) => {
            let source = json!({"name": resource, "container": container, "current": current});
            json!({"type": "ContainerResource", "containerResource": source})
        }
        None => json!({"type": "Resource", "resource": {"name": resource, "current": current}}),
    };
    Ok(Proposal { replicas: judged.replicas, name, status })
}

impl Fault {
    fn new(reason: &'static str, what: &str, message: String) -> Self {
        Self { reason, summary: format!("failed to get {what}: {message}"), message }
    }
}

impl Identifier {
    fn tree(&self) -> Tree {
        let mut tree = json!({"name": self.name});
        if let Some(selector) = &self.selector {
            tree["selector"] = selector.clone();
        }
        tree
    }

    fn in_words(&self) -> String {
        format!("external metric {}({})", self.name, selector_words(self.selector.as_ref()))
    }
}

/// A selector as the events of Kubernetes show it.
fn selector_words(selector: Option<&Tree>) -> String {
    let Some(selector) = selector else { return "nil".to_owned() };
    let mut labels: Vec<String> =
        meta::texts(selector, "matchLabels").map(|(key, value)| format!("{key}: {value},")).collect();
    labels.cold_sort();
    let expression = |expression: &Tree| {
        let values: Vec<&str> = meta::strings(expression, "values").collect();
        let key = meta::text(expression, "key");
        let operator = meta::text(expression, "operator");
        format!("LabelSelectorRequirement{{Key:{key},Operator:{operator},Values:[{}],}},", values.join(" "))
    };
    let expressions: String = meta::list(selector, "matchExpressions").iter().map(expression).collect();
    let labels = labels.concat();
    format!(
        "&LabelSelector{{MatchLabels:map[string]string{{{labels}}},MatchExpressions:[]LabelSelectorRequirement\
         {{{expressions}}},}}"
    )
}

fn values<'a>(answer: &'a Answer, api: &str) -> Result<&'a [Measurement], String> {
    match answer {
        Ok(values) if values.is_empty() => Err(format!("no metrics returned from {api} metrics API")),
        Ok(values) => Ok(values),
        Err(why) => Err(format!("unable to fetch metrics from {api} metrics API: {why}")),
    }
}

fn sum(values: &[Measurement]) -> i64 {
    values.iter().map(|value| value.milli).fold(0, i64::saturating_add)
}

fn amount(milli: i64) -> String {
    Quantity::parse(&format!("{milli}m")).map(|amount| amount.to_canonical()).unwrap_or_default()
}

/// Memory is told in powers of two, as far as it can be.
fn resource_amount(resource: &str, judged: MetricResult) -> String {
    match resource {
        "memory" if judged.value % 1000 == 0 => Quantity::from_bytes(judged.value / 1000).to_canonical(),
        _ => amount(judged.value),
    }
}
