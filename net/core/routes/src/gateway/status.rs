//! Statuses of Gateway API objects.

use super::RouteKind;
use super::read::ADDRESSES_MAX;
use crate::{Frontend, Kind, ObjectName};
use dhow_api::Tree;
use dhow_types::Time;
use serde_json::json;
use std::net::IpAddr;

/// The condition of a Gateway whose `status.addresses` are its own, and not those of the nodes.
pub(super) const DEDICATED: &str = "dhow.dev/DedicatedAddresses";

/// The Gateway API's names of the features that a GatewayClass reports, sorted as the API requires.
const FEATURES: &str = "BackendTLSPolicy BackendTLSPolicySANValidation GRPCRoute GRPCRouteNamedRouteRule Gateway \
    GatewayAddressEmpty GatewayBackendClientCertificate GatewayFrontendClientCertificateValidation \
    GatewayFrontendClientCertificateValidationInsecureFallback GatewayHTTPListenerIsolation \
    GatewayHTTPSListenerDetectMisdirectedRequests GatewayPort8080 GatewayStaticAddresses HTTPRoute \
    HTTPRoute303RedirectStatusCode HTTPRoute307RedirectStatusCode HTTPRoute308RedirectStatusCode \
    HTTPRouteBackendProtocolH2C HTTPRouteBackendProtocolWebSocket \
    HTTPRouteBackendRequestHeaderModification HTTPRouteBackendTimeout HTTPRouteCORS \
    HTTPRouteDestinationPortMatching HTTPRouteHostRewrite HTTPRouteMethodMatching \
    HTTPRouteNamedRouteRule HTTPRouteParentRefPort HTTPRoutePathRedirect HTTPRoutePathRewrite \
    HTTPRoutePortRedirect HTTPRouteQueryParamMatching HTTPRouteRequestMirror \
    HTTPRouteRequestMultipleMirrors HTTPRouteRequestPercentageMirror HTTPRouteRequestTimeout \
    HTTPRouteResponseHeaderModification HTTPRouteRetry HTTPRouteRetryBackendTimeout \
    HTTPRouteRetryConnectionError HTTPRouteSchemeRedirect ListenerSet ReferenceGrant TCPRoute \
    TLSRoute TLSRouteModeMixed TLSRouteModeTerminate UDPRoute";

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

    pub(super) fn holding(kind: &'static str, reason: &'static str, message: impl Into<String>) -> Self {
        Self { kind, holds: true, reason, message: message.into() }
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

/// The status of a Gateway or a ListenerSet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GatewayStatus {
    /// Its conditions.
    pub conditions: Vec<Condition>,
    /// Its listeners.
    pub listeners: Vec<ListenerStatus>,
    /// The ports that it needs.
    pub ports: Vec<Frontend>,
    /// The number of a Gateway's accepted ListenerSets; `None` for a ListenerSet.
    pub sets: Option<usize>,
    /// The Gateway's own addresses, unless it uses those of the nodes.
    pub dedicated: Option<Vec<IpAddr>>,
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
    /// Of Gateways and ListenerSets.
    pub gateways: Vec<(Kind, ObjectName, GatewayStatus)>,
    /// Of BackendTLSPolicies, for each Gateway that uses them.
    pub policies: Vec<(ObjectName, Vec<ParentStatus>)>,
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
        let mut status = json!({
            "conditions": written(&self.conditions, &list(old, "conditions"), generation, now),
            "listeners": self.listeners.iter().map(listener).collect::<Vec<_>>(),
        });
        if let Some(sets) = self.sets {
            let addresses = addresses.iter().take(ADDRESSES_MAX);
            status["addresses"] = addresses.map(|address| json!({"type": "IPAddress", "value": address})).collect();
            status["attachedListenerSets"] = sets.into();
        }
        status
    }
}

/// The `status` of a route that had `old`. What other controllers say in it stays.
pub fn route_status(parents: &[ParentStatus], old: &Tree, generation: i64, now: Time) -> Tree {
    json!({ "parents": entries(parents, ("parentRef", &old["parents"]), generation, now) })
}

/// The same for a BackendTLSPolicy.
pub fn policy_status(ancestors: &[ParentStatus], old: &Tree, generation: i64, now: Time) -> Tree {
    json!({ "ancestors": entries(ancestors, ("ancestorRef", &old["ancestors"]), generation, now) })
}

/// Replaces this controller's entries in a list whose items have their reference in `field`.
fn entries(own: &[ParentStatus], (field, old): (&str, &Tree), generation: i64, now: Time) -> Vec<Tree> {
    let known = old.as_array().map_or(&[][..], Vec::as_slice);
    let is_ours = |entry: &Tree| entry["controllerName"] == super::GATEWAY_CONTROLLER;
    let own = own.iter().map(|one| {
        let old = known.iter().find(|known| is_ours(known) && known[field] == one.reference);
        let old = old.and_then(|old| old["conditions"].as_array()).map_or(&[][..], Vec::as_slice);
        json!({
            field: one.reference,
            "controllerName": super::GATEWAY_CONTROLLER,
            "conditions": written(&one.conditions, old, generation, now),
        })
    });
    known.iter().filter(|entry| !is_ours(entry)).cloned().chain(own).collect()
}

/// The `status` of a GatewayClass that is served here.
pub fn class_status(old: &Tree, generation: i64, now: Time) -> Tree {
    let known = old.get("conditions").and_then(Tree::as_array).cloned().unwrap_or_default();
    let features: Vec<Tree> = FEATURES.split(' ').map(|name| json!({ "name": name })).collect();
    json!({"conditions": written(&[Condition::good("Accepted")], &known, generation, now), "supportedFeatures": features})
}
