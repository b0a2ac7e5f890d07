//! Computes the desired replica count for one metric.
//!
//! Pods without a value and Pods that have just started count against the change, so missing data can delay scaling but
//! never cause it.

use crate::metrics::Measurement;
use crate::views::{Phase, Pod, read};
use dhow_api::Tree;
use dhow_api::quantity::Quantity;
use dhow_health::phrase::Phrase;
use dhow_types::Time;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The time in which a pod's CPU use may be that of its start.
const CPU_START_MS: u64 = 300_000;
/// A pod that became unready within this time of its start was never ready.
const FIRST_READY_MS: u64 = 30_000;

/// The shares by which use may miss its goal before anything changes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tolerance {
    pub(super) down: f64,
    pub(super) up: f64,
}

impl Tolerance {
    fn covers(self, ratio: f64) -> bool {
        (1.0 - self.down..=1.0 + self.up).contains(&ratio)
    }
}

/// A pod of the target.
pub(super) struct Member<'a> {
    pod: &'a Pod,
    json: PodJson,
}

/// The target's pods and what it has now.
pub(super) struct TargetPods<'a> {
    pub(super) members: Vec<Member<'a>>,
    pub(super) now: Time,
    /// `spec.replicas` of the target.
    pub(super) wanted: i64,
    /// `status.replicas` of the target.
    pub(super) present: i64,
    pub(super) tolerance: Tolerance,
}

/// A metric's result. Amounts are in thousandths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MetricResult {
    pub(super) replicas: i64,
    /// Per cent of the requests, if that was asked.
    pub(super) percent: Option<i64>,
    /// The value of one pod on average, or of all if that was asked.
    pub(super) value: i64,
}

/// What the use of pods is compared with.
pub(super) enum UsageTarget<'a> {
    /// Their requests.
    Requests { percent: i64, of: BTreeMap<&'a str, i64> },
    /// An amount for each pod.
    Average(i64),
}

/// The use of one pod.
struct Use {
    milli: i64,
    at: Time,
    window_ms: u64,
}

impl UsageTarget<'_> {
    /// Use divided by the goal, and the figures to show.
    fn ratio(&self, used: &BTreeMap<&str, i64>) -> Result<(f64, MetricResult), String> {
        let total: i128 = used.values().map(|milli| i128::from(*milli)).sum();
        let average = clamp(total / (used.len().max(1) as i128));
        match self {
            Self::Average(goal) => {
                // One open stream among several pods must not be rounded to no load, which would end them all.
                let average = if total > 0 { average.max(1) } else { average };
                Ok((average as f64 / *goal as f64, MetricResult { replicas: 0, percent: None, value: average }))
            }
            Self::Requests { percent, of } => {
                let asked: i128 = used.keys().filter_map(|pod| of.get(pod)).map(|milli| i128::from(*milli)).sum();
                if asked == 0 {
                    return Err("no metrics returned matched known pods".to_owned());
                }
                let now = clamp(total * 100 / asked);
                Ok((now as f64 / *percent as f64, MetricResult { replicas: 0, percent: Some(now), value: average }))
            }
        }
    }

    /// The value of a pod without one while there seem to be too many.
    fn full(&self, pod: &str) -> i64 {
        match self {
            Self::Average(goal) => *goal,
            Self::Requests { percent, of } => {
                of.get(pod).map_or(0, |asked| clamp(i128::from(*asked) * i128::from((*percent).max(100)) / 100))
            }
        }
    }
}

fn clamp(value: i128) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

/// Rounds up to whole pods.
fn whole(replicas: f64) -> i64 {
    replicas.ceil().min(f64::from(i32::MAX)) as i64
}

impl<'a> TargetPods<'a> {
    pub(super) fn member(pod: &'a Arc<Pod>) -> Member<'a> {
        Member { json: read(&pod.object), pod }
    }

    /// The replicas that keep each pod's use at the goal.
    pub(super) fn by_use(
        &self,
        values: &[Measurement],
        usage_target: &UsageTarget<'_>,
        is_cpu: bool,
    ) -> Result<MetricResult, String> {
        if self.members.is_empty() {
            return Err("no pods returned by selector while calculating replica count".to_owned());
        }
        let Groups { ready, unready, missing, mut used } = self.groups(values, is_cpu);
        if used.is_empty() {
            return Err("did not receive metrics for targeted pods (pods might be unready)".to_owned());
        }
        let (ratio, judged) = usage_target.ratio(&used)?;
        let stay = MetricResult { replicas: self.wanted, ..judged };
        let grows_with_unready = !unready.is_empty() && ratio > 1.0;
        if !grows_with_unready && missing.is_empty() {
            let replicas = if self.tolerance.covers(ratio) { self.wanted } else { whole(ratio * ready as f64) };
            return Ok(MetricResult { replicas, ..judged });
        }
        for pod in missing {
            if ratio < 1.0 {
                used.insert(pod, usage_target.full(pod));
            } else if ratio > 1.0 {
                used.insert(pod, 0);
            }
        }
        if grows_with_unready {
            used.extend(unready.into_iter().map(|pod| (pod, 0)));
        }
        let (again, _) = usage_target.ratio(&used)?;
        if self.tolerance.covers(again) || (ratio < 1.0 && again > 1.0) || (ratio > 1.0 && again < 1.0) {
            return Ok(stay);
        }
        let replicas = whole(again * used.len() as f64);
        if (again < 1.0 && replicas > self.wanted) || (again > 1.0 && replicas < self.wanted) {
            return Ok(stay);
        }
        Ok(MetricResult { replicas, ..judged })
    }

    /// The replicas that keep a value for all pods together at the goal.
    pub(super) fn by_value(&self, value: i64, goal: i64) -> Result<MetricResult, String> {
        let ratio = value as f64 / goal as f64;
        let replicas = if self.wanted == 0 {
            whole(ratio)
        } else if self.tolerance.covers(ratio) {
            self.wanted
        } else if self.members.is_empty() {
            return Err("unable to calculate ready pods: no pods returned by selector while calculating replica count"
                .to_owned());
        } else {
            let serves = |member: &&Member<'_>| member.pod.phase == Phase::Running && member.pod.ready();
            whole(ratio * self.members.iter().filter(serves).count() as f64)
        };
        Ok(MetricResult { replicas, percent: None, value })
    }

    /// The replicas that keep each pod's share of a value at the goal.
    pub(super) fn by_share(&self, value: i64, goal: i64) -> MetricResult {
        let ratio = value as f64 / (goal as f64 * self.present as f64);
        let replicas = if self.tolerance.covers(ratio) { self.present } else { whole(value as f64 / goal as f64) };
        let share = (value as f64 / self.present.max(1) as f64).ceil() as i64;
        MetricResult { replicas, percent: None, value: share }
    }

    /// Each pod's request of a resource, or that of one of its containers.
    pub(super) fn requests(&self, resource: &str, container: Option<&str>) -> Result<BTreeMap<&'a str, i64>, String> {
        let of = |member: &Member<'a>| Ok((name(member.pod), member.json.request(member.pod, resource, container)?));
        self.members.iter().map(of).collect()
    }

    fn groups(&self, values: &[Measurement], is_cpu: bool) -> Groups<'a> {
        let mut of_pod: BTreeMap<&str, Use> = BTreeMap::new();
        for value in values {
            let begun = of_pod.entry(&value.object).or_insert(Use { milli: 0, at: value.at, window_ms: 0 });
            begun.milli = begun.milli.saturating_add(value.milli);
            begun.window_ms = begun.window_ms.max(value.window_ms);
        }
        let mut groups = Groups::default();
        for member in &self.members {
            let name = name(member.pod);
            if member.pod.deleting() || member.pod.phase == Phase::Failed {
                continue;
            }
            if member.pod.phase == Phase::Pending {
                groups.unready.insert(name);
                continue;
            }
            match of_pod.get(name) {
                None => drop(groups.missing.insert(name)),
                Some(used) if is_cpu && member.begins(used, self.now) => drop(groups.unready.insert(name)),
                Some(used) => {
                    groups.ready += 1;
                    groups.used.insert(name, used.milli);
                }
            }
        }
        groups
    }
}

/// The pods by what is known of them.
#[derive(Default)]
struct Groups<'a> {
    ready: usize,
    unready: BTreeSet<&'a str>,
    missing: BTreeSet<&'a str>,
    /// Use by pod.
    used: BTreeMap<&'a str, i64>,
}

fn name(pod: &Pod) -> &str {
    &pod.object.key.name
}

impl Member<'_> {
    /// Whether the use of CPU says nothing yet: it may be that of the pod's start.
    fn begins(&self, used: &Use, now: Time) -> bool {
        let status = &self.json.status;
        let time = |text: &Option<String>| Time::parse(text.as_deref()?).ok();
        let ready = status.conditions.iter().flatten().find(|condition| condition.kind == "Ready");
        let (Some(ready), Some(started)) = (ready, time(&status.start_time)) else { return true };
        let changed = time(&ready.last_transition_time).unwrap_or_default();
        let is_unready = ready.status == "False";
        if now.ms_since(started) < CPU_START_MS {
            return is_unready || used.at < changed + used.window_ms;
        }
        is_unready && started + FIRST_READY_MS > changed
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodJson {
    spec: SpecJson,
    status: StatusJson,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct SpecJson {
    containers: Option<Vec<ContainerJson>>,
    init_containers: Option<Vec<ContainerJson>>,
    resources: Option<ResourcesJson>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerJson {
    name: String,
    restart_policy: Option<String>,
    resources: Option<ResourcesJson>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ResourcesJson {
    requests: Option<BTreeMap<String, Tree>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct StatusJson {
    start_time: Option<String>,
    conditions: Option<Vec<ConditionJson>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ConditionJson {
    #[serde(rename = "type")]
    kind: String,
    status: String,
    last_transition_time: Option<String>,
}

impl ResourcesJson {
    fn milli(&self, resource: &str) -> Option<i64> {
        let text = match self.requests.as_ref()?.get(resource)? {
            Tree::String(text) => text.clone(),
            other => other.to_string(),
        };
        Some(clamp(Quantity::parse(&text).ok()?.milli()))
    }
}

impl PodJson {
    /// The request of the whole pod, or of one container. Requests of the pod as a whole come before those of its
    /// containers.
    fn request(&self, pod: &Pod, resource: &str, container: Option<&str>) -> Result<i64, String> {
        let whole = self.spec.resources.as_ref().filter(|resources| resources.requests.is_some());
        if let (Some(whole), None) = (whole, container) {
            let missing = || format!("missing pod-level request for {resource} in Pod {}", name(pod));
            return whole.milli(resource).ok_or_else(missing);
        }
        let inits = self.spec.init_containers.iter().flatten();
        let stay = inits.filter(|init| init.restart_policy.as_deref() == Some("Always"));
        let all = self.spec.containers.iter().flatten().chain(stay);
        let mut sum: i64 = 0;
        let mut is_found = false;
        for one in all.filter(|one| container.is_none_or(|name| name == one.name)) {
            let amount = one.resources.as_ref().and_then(|resources| resources.milli(resource));
            let missing =
                || format!("{} for {resource} in container {} of Pod {}", Phrase::MissingRequest, one.name, name(pod));
            sum = sum.saturating_add(amount.ok_or_else(missing)?);
            is_found = true;
        }
        match container {
            Some(container) if !is_found => Err(format!("container {container} not found in Pod {}", name(pod))),
            _ => Ok(sum),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use dhow_state::{Key, Object};
    use dhow_types::Revision;
    use serde_json::json;

    const NOW: i64 = 10_000;

    /// A pod by a word: how it is, and after a colon its use in thousandths.
    fn pod(at: usize, word: &str) -> (Arc<Pod>, Option<Measurement>) {
        let (state, used) = word.split_once(':').unwrap_or((word, ""));
        let name = format!("p{at}");
        let time = |secs: i64| Time::from_secs(secs).to_rfc3339();
        let (phase, ready, started, changed) = match state {
            "old" => ("Running", "True", 0, 10),
            "young" => ("Running", "True", NOW - 10, NOW - 9),
            "broken" => ("Running", "False", 0, 10),
            "pending" => ("Pending", "False", NOW, NOW),
            "failed" => ("Failed", "False", 0, 10),
            other => panic!("{other}"),
        };
        let tree = json!({
            "metadata": {"name": name, "namespace": "d", "uid": name},
            "spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "1"}}}]},
            "status": {"phase": phase, "startTime": time(started),
                "conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": time(changed)}]},
        });
        let object =
            Object::restore(Key::new("pods", "d", &*name), Revision(1), Bytes::from(tree.to_string())).unwrap();
        let pod = match crate::views::view(&Arc::new(object)) {
            crate::views::View::Pod(pod) => pod,
            other => panic!("{other:?}"),
        };
        let measured = used.parse().ok().map(|milli| Measurement {
            object: name,
            container: "c".to_owned(),
            milli,
            at: Time::from_secs(NOW),
            window_ms: 15_000,
        });
        (pod, measured)
    }

    /// What the words' pods ask for if each may use half of its request, a core.
    fn asked(words: &str, is_cpu: bool) -> Result<(i64, i64), String> {
        let (pods, values): (Vec<_>, Vec<_>) = words.split(' ').enumerate().map(|(at, word)| pod(at, word)).unzip();
        let values: Vec<Measurement> = values.into_iter().flatten().collect();
        let wanted = pods.len() as i64;
        let members = pods.iter().map(TargetPods::member).collect();
        let tolerance = Tolerance { down: 0.1, up: 0.1 };
        let target_pods = TargetPods { members, now: Time::from_secs(NOW), wanted, present: wanted, tolerance };
        let of = target_pods.requests("cpu", None)?;
        let judged = target_pods.by_use(&values, &UsageTarget::Requests { percent: 50, of }, is_cpu)?;
        Ok((judged.replicas, judged.percent.unwrap()))
    }

    #[test]
    fn pods_that_cannot_be_judged_change_no_direction() {
        for (words, replicas, percent) in [
            ("old:1000 old:1000", 4, 100),
            ("old:500 old:500", 2, 50),
            ("old:545 old:545", 2, 54),
            ("old:560 old:560", 3, 56),
            ("old:100 old:100 old:100", 1, 10),
            // Without a figure: none while it is too little, all while it is too much.
            ("old:1000 old", 2, 100),
            ("old:2000 old", 4, 200),
            ("old:100 old:100 old", 3, 10),
            ("old:10 old:10 old:10 old:10 old:10 old", 3, 1),
            // Those that begin are taken to use nothing.
            ("old:1000 young:5000", 2, 100),
            ("old:3000 pending", 6, 300),
            ("old:100 old:100 pending", 1, 10),
            ("old:1000 failed", 2, 100),
            // One that was never ready counts like them.
            ("old:1000 broken:5000", 2, 100),
        ] {
            assert_eq!(asked(words, true), Ok((replicas, percent)), "{words}");
        }
        assert_eq!(asked("old:1000 young:1000", false), Ok((4, 100)), "memory is what it is from the start");
        assert_eq!(
            asked("old", true).unwrap_err(),
            "did not receive metrics for targeted pods (pods might be unready)"
        );
    }

    #[test]
    fn the_least_load_is_not_averaged_away() {
        let (ratio, _) = UsageTarget::Average(100_000).ratio(&BTreeMap::from([("a", 1), ("b", 0)])).unwrap();
        assert_eq!(whole(ratio * 2.0), 1);
    }

    #[test]
    fn a_value_is_for_all_pods_or_for_each() {
        let pods: Vec<_> = (0..4).map(|at| pod(at, if at == 3 { "pending" } else { "old" }).0).collect();
        let target_pods = |wanted| TargetPods {
            members: pods.iter().take(wanted).map(TargetPods::member).collect(),
            now: Time::from_secs(NOW),
            wanted: wanted as i64,
            present: wanted as i64,
            tolerance: Tolerance { down: 0.1, up: 0.1 },
        };
        // Ten for all together, and ten for each.
        for (wanted, value, all, each, share) in [
            (4, 100_000, 30, 10, 25_000),
            (4, 38_000, 12, 4, 9_500),
            (4, 20_000, 6, 2, 5_000),
            (4, 10_000, 4, 1, 2_500),
            (4, 0, 0, 0, 0),
            (0, 25_000, 3, 3, 25_000),
            (0, 0, 0, 0, 0),
        ] {
            let target_pods = target_pods(wanted);
            assert_eq!(target_pods.by_value(value, 10_000).unwrap().replicas, all, "{wanted} {value}");
            let judged = target_pods.by_share(value, 10_000);
            assert_eq!((judged.replicas, judged.value), (each, share), "{wanted} {value}");
        }
    }
}
