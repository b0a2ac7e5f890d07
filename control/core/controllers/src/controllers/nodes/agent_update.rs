//! AgentUpdates: writes the wanted agent version to each Node when its wave has come.
//!
//! All AgentUpdates share one key, because they divide the nodes among them: a node follows the oldest that selects it.

mod workloads;

use crate::cache::{Cache, Seen};
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan};
use crate::views::{ConditionStatus, Node, Pod, resource};
use crate::waves;
use dhow_api::{Tree, meta};
use dhow_fleet::waves::agents::{self, Agent, Decision, Spec};
use dhow_fleet::waves::{Activity, OWNER, Phase, RESOURCE, Status};
use dhow_fleet::{REQUEST_ANNOTATION, Request};
use dhow_state::{Key, Object};
use dhow_types::ColdSort;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Writes to Nodes in one round. Each wakes the controller for the rest.
const BURST_MAX: usize = 250;
/// The estimated cost of one node in a decision.
const NODE_COST_US: u64 = 6;

pub(crate) const CONTROLLER: Controller = Controller { name: "agent-update-controller", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    let (old, new) = seen.views::<Node>();
    let has_changed = match (old, new) {
        (Some(old), Some(new)) => {
            old.ready != new.ready || old.agent != new.agent || old.object.index.labels != new.object.index.labels
        }
        (None, None) => seen.is(resource::SITES),
        _ => true,
    };
    let is_used = || cache.everywhere_of(RESOURCE).next().is_some() || new.is_some_and(|it| it.agent.owner.is_some());
    let health = |pod: &Arc<Pod>| (pod.ready(), pod.is_failing, pod.restarts, pod.active());
    let (old_pod, new_pod) = seen.views::<Pod>();
    let affects_gate = old_pod.map(health) != new_pod.map(health)
        || [resource::BUDGETS, resource::VOLUMES, resource::NAMESPACES].iter().any(|resource| seen.is(resource));
    let is_running = |update: &Arc<Object>| update.text("status.phase").is_none_or(|phase| phase != br#""Complete""#);
    if seen.is(RESOURCE)
        || (has_changed && is_used())
        || (affects_gate && cache.everywhere_of(RESOURCE).any(is_running))
    {
        wake(Key::new(RESOURCE, "", ""));
    }
}

fn reconcile(ctx: &Ctx<'_>, _: &Key) -> Plan {
    let mut plan = Plan::default();
    let updates = ctx.cache.everywhere_of(RESOURCE).filter(|update| !update.index.deleting);
    let mut updates: Vec<(&Arc<Object>, Tree)> = updates.map(|update| (update, update.tree())).collect();
    updates.cold_sort_by_key(|(_, tree)| meta::creation_timestamp(tree));
    let mut nodes: Vec<(&Node, Option<&str>)> = ctx.cache.all::<Node>("").map(|node| (&**node, None)).collect();
    plan.cost_us = nodes.len() as u64 * NODE_COST_US;
    for (update, tree) in &updates {
        let selector = agents::node_selector(tree);
        let mut own = Vec::new();
        let mut taken = BTreeMap::<&str, usize>::new();
        for (node, owner) in nodes.iter_mut().filter(|(node, _)| selector.matches_labels(&node.object.index.labels)) {
            if let Some(owner) = *owner {
                *taken.entry(owner).or_default() += 1;
            } else {
                *owner = Some(&*update.key.name);
                own.push(*node);
            }
        }
        let stored = Status::of(tree).unwrap_or_default();
        let Decision { mut status, requests, wake } = decide(ctx, tree, &own, &stored);
        for (owner, count) in taken {
            status.nodes += count;
            status.skipped.insert(format!("it follows the older AgentUpdate {owner}"), count);
        }
        let changed = with_status(ctx, tree, &status);
        if changed != *tree {
            waves::write_status(update, changed, stored.phase, &status, &mut plan);
        }
        for (node, request) in own.into_iter().zip(&requests) {
            set_request(node, request.as_ref().map(|request| (&*update.key.name, request)), &mut plan);
        }
        wake.into_iter().for_each(|at| plan.again_in(at.ms_since(ctx.now)));
    }
    // A request without an owner is an administrator's.
    for (node, _) in nodes.iter().filter(|(node, owner)| owner.is_none() && node.agent.owner.is_some()) {
        set_request(node, None, &mut plan);
    }
    plan
}

fn decide<'a>(ctx: &Ctx<'a>, update: &Tree, nodes: &[&'a Node], stored: &Status) -> Decision {
    let spec = match Spec::of(update) {
        Ok(spec) => spec,
        Err(faults) => {
            let mut status = Status { record: stored.record.clone(), ..Status::default() };
            waves::report_faults(&mut status, &faults);
            return Decision { status, requests: vec![None; nodes.len()], wake: None };
        }
    };
    let workloads = workloads::of(ctx, nodes, spec.settings.pause_ms);
    let members: Vec<Agent<'_>> = nodes
        .iter()
        .map(|node| (node, &workloads[&*node.object.key.name]))
        .map(|(node, workloads)| Agent {
            activity: workloads.activity,
            problems: &workloads.problems,
            limits: &workloads.limits,
            is_held: waves::is_held(ctx.cache, node),
            namespaces: workloads.namespaces.as_deref(),
            name: &node.object.key.name,
            site: waves::site_of(ctx.cache, node),
            is_online: node.ready == Some(ConditionStatus::True),
            heard: ctx.cache.renewed(&node.object.key.name),
            request: node.agent.request.as_ref(),
            report: node.agent.report.as_ref(),
        })
        .collect();
    let windows = waves::windows(ctx.cache);
    let mut decision = agents::plan((ctx.now, ctx.cache.watched_since), &spec, &members, &windows, &stored.record);
    let is_in_flux = members.iter().any(|it| it.is_online && it.activity != Activity::Running);
    let poll = (is_in_flux && decision.status.phase != Phase::Complete).then_some(ctx.now + waves::POLL_MS);
    decision.wake = decision.wake.into_iter().chain(poll).min();
    decision
}

fn with_status(ctx: &Ctx<'_>, update: &Tree, status: &Status) -> Tree {
    let mut tree = update.clone();
    tree["status"] = json!(status);
    meta::set(&mut tree, "status.observedGeneration", meta::generation(update));
    meta::set(&mut tree, "status.conditions", meta::list(update, "status.conditions").to_vec());
    waves::set_summary(&mut tree, "Ready", status, ctx.now);
    // `kubectl wait` would otherwise accept the condition of the previous version.
    for condition in tree["status"]["conditions"].as_array_mut().into_iter().flatten() {
        meta::set(condition, "observedGeneration", meta::generation(update));
    }
    tree
}

/// Gives a Node a request with the name of its AgentUpdate, or removes both.
fn set_request(node: &Node, wanted: Option<(&str, &Request)>, plan: &mut Plan) {
    if wanted.unzip() == (node.agent.owner.as_deref(), node.agent.request.as_ref()) || plan.writes.len() >= BURST_MAX {
        return;
    }
    let mut tree = node.object.tree();
    if let Some((owner, request)) = wanted {
        meta::set_annotation(&mut tree, OWNER, owner);
        meta::set_annotation(&mut tree, REQUEST_ANNOTATION, &json!(request).to_string());
    } else if let Some(Tree::Object(annotations)) = meta::at_mut(&mut tree, "metadata.annotations") {
        annotations.retain(|key, _| key != OWNER && key != REQUEST_ANNOTATION);
    }
    plan.write(Write::Update { tree });
}
