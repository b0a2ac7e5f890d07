//! Vertical autoscaling: recommends resource requests for annotated workloads from observed usage, and optionally
//! applies them.
//!
//! The recommendation is stored on the workload, so that it survives a change of leader and users can read it.

use crate::cache::{Cache, Seen};
use crate::events::Note;
use crate::io::Write;
use crate::metrics::Question;
use crate::plan::{Controller, Ctx, Plan};
use crate::views::{DaemonSet, Deployment, StatefulSet, resource};
use dhow_api::kinds::VERTICAL_SCALING;
use dhow_api::quantity::Quantity;
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use dhow_types::Time;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// On a workload: the requests that its containers need, by name, and when they were worked out.
const NEEDS: &str = "dhow.dev/recommended-resources";
const SINCE: &str = "dhow.dev/recommended-at";

/// How often use is looked at.
const PERIOD_MS: u64 = 60_000;
const FRESH_MS: u64 = 10_000;
/// What is not needed any more is half forgotten after this time, as with the autoscaler that Kubernetes users know.
const HALF_LIFE_MS: f64 = 24.0 * 3600.0 * 1000.0;
/// Room above the greatest use.
const MARGIN: f64 = 1.15;
/// A change of less is not worth a write.
const CHANGE_MIN: f64 = 0.10;
/// The least that is recommended: in thousandths of a core, and in bytes.
const LEAST: [f64; 2] = [5.0, (4 << 20) as f64];
/// Pods that are resized in one round.
const RESIZED_MAX: usize = 64;

pub(crate) const CONTROLLER: Controller = Controller { name: "vertical-pod-autoscaler", wakes, reconcile };

/// The use of recommendations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// They are only shown.
    Off,
    /// New pods get them.
    Initial,
    /// Running pods get them too.
    InPlace,
}

fn mode(object: &Object) -> Option<Mode> {
    // Most have no such annotation, and to look for the word costs less than to read the tree.
    let needle = VERTICAL_SCALING.as_bytes();
    if !object.json().windows(needle.len()).any(|part| part == needle) {
        return None;
    }
    Some(match annotation(object, VERTICAL_SCALING)?.as_str() {
        "initial" => Mode::Initial,
        "in-place" => Mode::InPlace,
        _ => Mode::Off,
    })
}

fn annotation(object: &Object, key: &str) -> Option<String> {
    object.part("metadata").get("annotations")?.get(key)?.as_str().map(str::to_owned)
}

fn wakes(_: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    let is_workload = [resource::DEPLOYMENTS, resource::STATEFUL_SETS, resource::DAEMON_SETS];
    if is_workload.iter().any(|resource| seen.is(resource))
        && seen.new.as_ref().is_some_and(|side| mode(&side.object).is_some())
    {
        wake(seen.key.clone());
    }
}

/// The pods of a workload that has a selector of its own.
fn selector(cache: &Cache, key: &Key) -> Option<LabelSelector> {
    let of_deployment = || cache.get::<Deployment>(key)?.selector.as_deref().cloned();
    let of_set = || cache.get::<StatefulSet>(key)?.selector.clone();
    of_deployment().or_else(of_set).or_else(|| cache.get::<DaemonSet>(key)?.selector.clone())
}

/// What a container needs: thousandths of a core, and bytes.
type Needs = [f64; 2];

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(object) = ctx.cache.object(key).filter(|object| !object.index.deleting) else { return plan };
    let (Some(mode), Some(selector)) = (mode(object), selector(ctx.cache, key)) else { return plan };
    let known = read(object);
    let known_at = annotation(object, SINCE).and_then(|text| Time::parse(&text).ok());
    if mode == Mode::InPlace {
        resize(ctx, object, &selector, &known, &mut plan);
    }
    let [cpu, memory] = ["cpu", "memory"].map(|resource| Question::Resource {
        namespace: key.namespace.to_string(),
        selector: selector.to_string(),
        resource: resource.to_owned(),
    });
    let since = ctx.now - FRESH_MS;
    let (Some(cpu_use), Some(memory_use)) = (ctx.metrics.answer(&cpu, since), ctx.metrics.answer(&memory, since))
    else {
        // Asked once a period: the answer wakes us.
        plan.questions = vec![cpu, memory];
        plan.again_in(PERIOD_MS);
        return plan;
    };
    plan.again_in(PERIOD_MS);
    let mut used: BTreeMap<String, Needs> = BTreeMap::new();
    for (at, answer, unit) in [(0, &cpu_use, 1.0), (1, &memory_use, 1000.0)] {
        for value in answer.as_ref().as_ref().into_iter().flatten() {
            let most = used.entry(value.container.clone()).or_default();
            most[at] = most[at].max(value.milli as f64 / unit);
        }
    }
    let age_ms = known_at.map_or(0, |at| ctx.now.ms_since(at));
    let needs = learn(&known, &used, age_ms);
    if needs.keys().eq(known.keys()) && needs.iter().all(|(name, needs)| is_alike(needs, &known[name])) {
        return plan;
    }
    let mut tree = object.tree();
    meta::set_annotation(&mut tree, NEEDS, &write(&needs));
    meta::set_annotation(&mut tree, SINCE, &ctx.now.to_rfc3339());
    // By the object itself, it would count as another generation of a deployment.
    let is_deployment = *key.resource == *resource::DEPLOYMENTS;
    plan.write(if is_deployment { Write::UpdateStatus { tree } } else { Write::Update { tree } });
    plan
}

/// The greatest use of late, with room above it. What was learnt before fades.
fn learn(known: &BTreeMap<String, Needs>, used: &BTreeMap<String, Needs>, age_ms: u64) -> BTreeMap<String, Needs> {
    let faded = 0.5_f64.powf(age_ms as f64 / HALF_LIFE_MS);
    let mut needs = BTreeMap::new();
    for (name, used) in used {
        let before = known.get(name).copied().unwrap_or_default();
        let one = |at: usize| (used[at] * MARGIN).max(before[at] * faded).max(LEAST[at]);
        needs.insert(name.clone(), [one(0), one(1)]);
    }
    // Nothing is forgotten while there are no pods to learn from.
    if needs.is_empty() { known.clone() } else { needs }
}

fn is_alike(a: &Needs, b: &Needs) -> bool {
    a.iter().zip(b).all(|(a, b)| (a - b).abs() <= CHANGE_MIN * b.max(1.0))
}

fn write(needs: &BTreeMap<String, Needs>) -> String {
    let amounts = |[cpu, memory]: &Needs| {
        let mib = (memory / f64::from(1 << 20)).ceil() as i64;
        json!({"cpu": format!("{}m", cpu.ceil() as i64), "memory": format!("{mib}Mi")})
    };
    json!(needs.iter().map(|(name, needs)| (name.as_str(), amounts(needs))).collect::<BTreeMap<_, _>>()).to_string()
}

fn read(object: &Object) -> BTreeMap<String, Needs> {
    let Some(text) = annotation(object, NEEDS) else { return BTreeMap::new() };
    let amount = |tree: &Tree, name| Quantity::parse(meta::text(tree, name)).map_or(0, |amount| amount.milli()) as f64;
    let all: BTreeMap<String, Tree> = serde_json::from_str(&text).unwrap_or_default();
    all.into_iter().map(|(name, tree)| (name, [amount(&tree, "cpu"), amount(&tree, "memory") / 1000.0])).collect()
}

/// The containers whose requests may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Of {
    NewPod,
    /// Its class of service stays: one that asked for nothing goes on without.
    RunningPod,
}

/// The requests of a container as they are to be; `None` if they are near enough, or if they are its limits: it wants a
/// fixed amount. They stay below the limits.
fn requests(container: &Tree, needs: &Needs, of: Of) -> Option<Tree> {
    let amount = |kind: &str, name: &str| {
        let text = meta::text(container, &format!("resources.{kind}.{name}"));
        Quantity::parse(text).ok().map(|amount| amount.milli() as f64)
    };
    let mut wanted = *needs;
    let mut now = [0.0; 2];
    let mut is_fixed = true;
    for (at, (name, unit)) in [("cpu", 1.0), ("memory", 1000.0)].into_iter().enumerate() {
        wanted[at] = amount("limits", name).map_or(wanted[at], |limit| wanted[at].min(limit / unit));
        now[at] = amount("requests", name).unwrap_or(0.0) / unit;
        is_fixed &= amount("limits", name).is_some_and(|limit| limit / unit == now[at]);
    }
    if is_fixed || (of == Of::RunningPod && now == [0.0; 2]) || is_alike(&wanted, &now) {
        return None;
    }
    let memory = Quantity::from_bytes(wanted[1].ceil() as i64).to_canonical();
    Some(json!({"cpu": format!("{}m", wanted[0].ceil() as i64), "memory": memory}))
}

/// Gives the containers of a pod what they need. True if that changed anything.
fn apply(pod: &mut Tree, needs: &BTreeMap<String, Needs>, of: Of) -> bool {
    let mut is_changed = false;
    for container in meta::at_mut(pod, "spec.containers").and_then(Tree::as_array_mut).into_iter().flatten() {
        let wanted = needs.get(meta::text(container, "name")).and_then(|needs| requests(container, needs, of));
        if let Some(Tree::Object(wanted)) = wanted {
            for (name, amount) in wanted {
                meta::set(container, &format!("resources.requests.{name}"), amount);
            }
            is_changed = true;
        }
    }
    is_changed
}

/// Gives a new pod what the workload that makes it has learnt, if it wants that.
pub(crate) fn apply_recommendation(owner: &Object, pod: &mut Tree) {
    if matches!(mode(owner), Some(Mode::Initial | Mode::InPlace)) {
        apply(pod, &read(owner), Of::NewPod);
    }
}

/// Gives running pods what their workload has learnt.
fn resize(
    ctx: &Ctx<'_>,
    workload: &Arc<Object>,
    selector: &LabelSelector,
    needs: &BTreeMap<String, Needs>,
    plan: &mut Plan,
) {
    let pods = ctx.cache.pods_selected(&workload.key.namespace, selector);
    for pod in pods.into_iter().filter(|pod| pod.active() && pod.node.is_some()) {
        let mut tree = pod.object.tree();
        if plan.writes.len() < RESIZED_MAX && apply(&mut tree, needs, Of::RunningPod) {
            let message = format!("Resized pod {} to match the usage of its containers", pod.object.key.name);
            plan.write_noted(Write::Resize { tree }, Note::normal(workload, "ResizedPod", message));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: f64 = (1 << 20) as f64;

    #[test]
    fn needs_grow_at_once_and_fade_in_a_day() {
        let one = |cpu, memory| BTreeMap::from([("c".to_owned(), [cpu, memory * MIB])]);
        let day = HALF_LIFE_MS as u64;
        for (known, used, age_ms, wanted) in [
            (BTreeMap::new(), one(100.0, 20.0), 0, one(115.0, 23.0)),
            (one(115.0, 23.0), one(10.0, 40.0), 0, one(115.0, 46.0)),
            (one(400.0, 80.0), one(10.0, 10.0), day, one(200.0, 40.0)),
            (one(400.0, 80.0), one(1.0, 1.0), 20 * day, one(5.0, 4.0)),
            (one(400.0, 80.0), BTreeMap::new(), day, one(400.0, 80.0)),
        ] {
            let learnt = learn(&known, &used, age_ms);
            assert!(is_alike(&learnt["c"], &wanted["c"]), "{known:?} {used:?}: {learnt:?}");
        }
        assert_eq!(write(&one(114.2, 22.5)), r#"{"c":{"cpu":"115m","memory":"23Mi"}}"#);
    }

    #[test]
    fn requests_stay_below_limits_and_small_changes_are_left() {
        let container = |cpu: &str| {
            json!({"name": "c", "resources": {"requests": {"cpu": cpu, "memory": "20Mi"},
            "limits": {"cpu": "200m"}}})
        };
        for (cpu, needs, wanted) in [
            ("100m", [105.0, 21.0 * MIB], None),
            ("100m", [150.0, 20.0 * MIB], Some(json!({"cpu": "150m", "memory": "20Mi"}))),
            ("100m", [900.0, 20.0 * MIB], Some(json!({"cpu": "200m", "memory": "20Mi"}))),
            ("200m", [900.0, 20.0 * MIB], None),
            ("0", [900.0, 20.0 * MIB], Some(json!({"cpu": "200m", "memory": "20Mi"}))),
        ] {
            assert_eq!(requests(&container(cpu), &needs, Of::RunningPod), wanted, "{cpu} {needs:?}");
        }
        let empty = json!({"name": "c"});
        assert_eq!(requests(&empty, &[100.0, MIB], Of::RunningPod), None);
        assert!(requests(&empty, &[100.0, MIB], Of::NewPod).is_some());
        let amounts = json!({"cpu": "1", "memory": "1Gi"});
        let fixed = json!({"name": "c", "resources": {"requests": amounts, "limits": amounts}});
        assert_eq!(requests(&fixed, &[100.0, MIB], Of::NewPod), None);
    }
}
