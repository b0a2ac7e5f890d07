//! Statuses of Gateway API objects.

use super::RouteKind;
use crate::ObjectName;
use dhow_api::Tree;
use dhow_types::Time;
use serde_json::json;

/// One condition, without its time: that is the time since when it is so.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// `Accepted`, `Programmed`, …
    pub kind: &'static str,
    /// Whether it holds.
    pub holds: bool,
    /// One word.
    pub reason: &'static str,
    /// A sentence.
    pub message: String,
}

impl Condition {
    /// One that holds, for the reason of its own name.
    pub(super) fn good(kind: &'static str) -> Self {
        Self { kind, holds: true, reason: kind, message: String::new() }
    }

    pub(super) fn bad(kind: &'static str, reason: &'static str, message: impl Into<String>) -> Self {
        Self { kind, holds: false, reason, message: message.into() }
    }
}

/// What became of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerStatus {
    /// Its name.
    pub name: String,
    /// The kinds of routes that it takes.
    pub kinds: Vec<RouteKind>,
    /// How many routes have attached.
    pub attached: usize,
    /// Its conditions.
    pub conditions: Vec<Condition>,
}

/// What became of a Gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayStatus {
    /// Its conditions.
    pub conditions: Vec<Condition>,
    /// Its listeners.
    pub listeners: Vec<ListenerStatus>,
    /// The ports that it needs.
    pub ports: Vec<u16>,
}

/// What became of a route at one of the Gateways that it names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParentStatus {
    /// As the route names it.
    pub reference: Tree,
    /// Its conditions.
    pub conditions: Vec<Condition>,
}

/// The statuses of all objects that are served here.
#[derive(Clone, Debug, Default)]
pub struct Statuses {
    /// Of Gateways.
    pub gateways: Vec<(ObjectName, GatewayStatus)>,
    /// Of routes.
    pub routes: Vec<(RouteKind, ObjectName, Vec<ParentStatus>)>,
}

/// Conditions as objects have them. One that says what it said before keeps its time.
pub(super) fn written(conditions: &[Condition], old: &[Tree], generation: i64, now: Time) -> Vec<Tree> {
    let one = |condition: &Condition| {
        let status = if condition.holds { "True" } else { "False" };
        let known = old.iter().find(|old| old["type"] == condition.kind && old["status"] == status);
        let since = known.and_then(|old| old["lastTransitionTime"].as_str().map(str::to_owned));
        json!({
            "type": condition.kind, "status": status, "reason": condition.reason, "message": condition.message,
            "observedGeneration": generation, "lastTransitionTime": since.unwrap_or_else(|| now.to_rfc3339()),
        })
    };
    conditions.iter().map(one).collect()
}

impl GatewayStatus {
    /// The `status` of a Gateway that had `old`, with the addresses by which it can be reached.
    pub fn tree(&self, old: &Tree, addresses: &[String], generation: i64, now: Time) -> Tree {
        let list = |tree: &Tree, field: &str| tree.get(field).and_then(Tree::as_array).cloned().unwrap_or_default();
        let listeners = list(old, "listeners");
        let listener = |status: &ListenerStatus| {
            let known = listeners.iter().find(|known| known["name"] == status.name.as_str());
            let known = known.map(|known| list(known, "conditions")).unwrap_or_default();
            let kinds = status.kinds.iter().map(|kind| json!({"group": super::GROUP, "kind": kind.name()}));
            json!({
                "name": status.name,
                "supportedKinds": kinds.collect::<Vec<_>>(),
                "attachedRoutes": status.attached,
                "conditions": written(&status.conditions, &known, generation, now),
            })
        };
        let addresses = addresses.iter().map(|address| json!({"type": "IPAddress", "value": address}));
        json!({
            "addresses": addresses.collect::<Vec<_>>(),
            "conditions": written(&self.conditions, &list(old, "conditions"), generation, now),
            "listeners": self.listeners.iter().map(listener).collect::<Vec<_>>(),
        })
    }
}

/// The `status` of a route that had `old`. What other controllers say in it stays.
pub fn route_status(parents: &[ParentStatus], old: &Tree, generation: i64, now: Time) -> Tree {
    let known = old.get("parents").and_then(Tree::as_array).cloned().unwrap_or_default();
    let is_ours = |parent: &Tree| parent["controllerName"] == super::GATEWAY_CONTROLLER;
    let mut all: Vec<Tree> = known.iter().filter(|parent| !is_ours(parent)).cloned().collect();
    all.extend(parents.iter().map(|parent| {
        let mut own = known.iter().filter(|known| is_ours(known));
        let old = own.find(|known| known["parentRef"] == parent.reference);
        let old = old.and_then(|old| old["conditions"].as_array().cloned()).unwrap_or_default();
        json!({
            "parentRef": parent.reference,
            "controllerName": super::GATEWAY_CONTROLLER,
            "conditions": written(&parent.conditions, &old, generation, now),
        })
    }));
    json!({ "parents": all })
}

/// The `status` of a GatewayClass that is served here.
pub fn class_status(old: &Tree, generation: i64, now: Time) -> Tree {
    let known = old.get("conditions").and_then(Tree::as_array).cloned().unwrap_or_default();
    json!({ "conditions": written(&[Condition::good("Accepted")], &known, generation, now) })
}
