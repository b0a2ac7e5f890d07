//! BackendTLSPolicies: the Services that Gateways reach by TLS, and the verification of their certificates.

use super::references::{Referrer, SourceRef};
use super::{API_VERSION, ClusterLookup, Condition, GROUP, Gateways, ParentStatus, Resolved};
use crate::{AltName, ObjectName, Owner, PortRef, ServerCheck};
use dhow_api::{Tree, meta};
use dhow_net_types::Proto;
use dhow_types::{ColdSort, Time};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const KIND: &str = "BackendTLSPolicy";
/// Gateways in the status of a policy, as in the Gateway API's definitions. The policy applies to the others too.
const ANCESTORS_MAX: usize = 16;

/// A BackendTLSPolicy.
#[derive(Clone, Debug)]
pub(super) struct TlsPolicy {
    owner: Owner,
    created: Time,
    /// Services, each with the name of a port or an empty one.
    targets: Vec<(ObjectName, String)>,
    /// Without its CAs.
    check: ServerCheck,
    pub(super) authorities: Vec<SourceRef>,
    /// The setting that cannot be honoured, if any.
    unsupported: Option<&'static str>,
}

impl TlsPolicy {
    pub(super) fn read(tree: &Tree) -> Self {
        let name = ObjectName::new(meta::namespace(tree), meta::name(tree));
        // These references have no namespace.
        let local = |one: &Tree| ObjectName::new(&name.namespace, meta::text(one, "name"));
        let targets = meta::list(tree, "spec.targetRefs").iter();
        let targets = targets.filter(|one| meta::text(one, "kind") == "Service" && meta::text(one, "group").is_empty());
        let authorities = meta::list(tree, "spec.validation.caCertificateRefs").iter();
        let alt_name = |one: &Tree| match meta::text(one, "type") {
            "URI" => AltName::Uri(meta::text(one, "uri").to_owned()),
            _ => AltName::Dns(meta::text(one, "hostname").to_owned()),
        };
        let well_known = meta::text(tree, "spec.validation.wellKnownCACertificates");
        let has_options = meta::at(tree, "spec.options").and_then(Tree::as_object).is_some_and(|all| !all.is_empty());
        Self {
            created: meta::creation_timestamp(tree).unwrap_or_default(),
            targets: targets.map(|one| (local(one), meta::text(one, "sectionName").to_owned())).collect(),
            check: ServerCheck {
                name: meta::text(tree, "spec.validation.hostname").to_owned(),
                authorities: Vec::new(),
                trusts_system: well_known == "System",
                alt_names: meta::list(tree, "spec.validation.subjectAltNames").iter().map(alt_name).collect(),
            },
            authorities: authorities.map(|one| SourceRef { name: local(one), ..SourceRef::read("", one) }).collect(),
            unsupported: match well_known {
                _ if has_options => Some("`options` are not supported: all connections fail"),
                "" | "System" => None,
                _ => Some("`wellKnownCACertificates` must be `System`: all connections fail"),
            },
            owner: Owner { api_version: API_VERSION, kind: KIND, uid: meta::uid(tree).to_owned(), name },
        }
    }
}

type Checks = Arc<[(String, Arc<ServerCheck>)]>;

/// The policies in effect, and the Gateways that use them.
pub(super) struct BackendTls<'a> {
    policies: Vec<(&'a TlsPolicy, Arc<ServerCheck>, Vec<Condition>)>,
    services: BTreeMap<&'a ObjectName, (Checks, BTreeSet<&'a ObjectName>)>,
}

impl<'a> BackendTls<'a> {
    /// Gives each port of a Service to its oldest policy. An invalid policy keeps its ports, whose connections fail.
    pub(super) fn new(all: &'a Gateways, facts: &dyn ClusterLookup) -> Self {
        let mut oldest_first: Vec<&TlsPolicy> = all.policies.values().collect();
        oldest_first.cold_sort_by_key(|policy| policy.created);
        let mut ports: BTreeMap<&ObjectName, BTreeMap<&str, (&TlsPolicy, Arc<ServerCheck>)>> = BTreeMap::new();
        let mut policies = Vec::new();
        for policy in oldest_first {
            let from = Referrer { kind: KIND, namespace: &policy.owner.name.namespace };
            let (authorities, fault) = all.check_authorities(from, &policy.authorities, "InvalidKind", facts);
            let check = Arc::new(match policy.unsupported {
                Some(_) => ServerCheck { trusts_system: false, ..policy.check.clone() },
                None => ServerCheck { authorities, ..policy.check.clone() },
            });
            let mut accepted = match policy.unsupported {
                Some(words) => Condition::bad("Accepted", "Invalid", words),
                None if check.trusts_system || !check.authorities.is_empty() => Condition::good("Accepted"),
                None => Condition::bad(
                    "Accepted",
                    "NoValidCACertificate",
                    "no CA certificate is valid: all connections fail",
                ),
            };
            for (service, port) in &policy.targets {
                let (winner, _) = ports.entry(service).or_default().entry(port).or_insert((policy, check.clone()));
                if winner.owner.name != policy.owner.name {
                    let words = format!("the older policy `{}` has the same target", winner.owner.name.name);
                    accepted = Condition::bad("Accepted", "Conflicted", words);
                } else if !port.is_empty() && !facts.has_port(service, Some(&PortRef::Name(port.clone())), Proto::Tcp) {
                    accepted = Condition::bad(
                        "Accepted",
                        "TargetNotFound",
                        format!("Service `{service}` has no port `{port}`"),
                    );
                }
            }
            policies.push((policy, check, vec![accepted, fault.unwrap_or_else(|| Condition::good("ResolvedRefs"))]));
        }
        let services = ports.into_iter().map(|(service, ports)| {
            let checks = ports.into_iter().map(|(port, (_, check))| (port.to_owned(), check));
            (service, (checks.collect(), BTreeSet::new()))
        });
        Self { policies, services: services.collect() }
    }

    /// Returns the checks of a Service, and notes that a Gateway uses it.
    pub(super) fn checks(&mut self, service: &ObjectName, gateway: &'a ObjectName) -> Checks {
        let Some((checks, gateways)) = self.services.get_mut(service) else { return Checks::default() };
        gateways.insert(gateway);
        checks.clone()
    }

    /// Adds the statuses of all policies, and the CAs of those in use.
    pub(super) fn finish(self, resolved: &mut Resolved) {
        for (policy, check, conditions) in self.policies {
            let targets = policy.targets.iter().filter_map(|(service, _)| self.services.get(service));
            let gateways: BTreeSet<&ObjectName> = targets.flat_map(|(_, gateways)| gateways).copied().collect();
            let used = check.authorities.iter().filter(|_| !gateways.is_empty());
            resolved.authorities.extend(used.map(|source| (source.clone(), policy.owner.clone())));
            let ancestor = |gateway: &ObjectName| ParentStatus {
                reference: json!({"group": GROUP, "kind": "Gateway", "namespace": &*gateway.namespace, "name": &*gateway.name}),
                conditions: conditions.clone(),
            };
            let ancestors = gateways.into_iter().take(ANCESTORS_MAX).map(ancestor).collect();
            resolved.statuses.policies.push((policy.owner.name.clone(), ancestors));
        }
    }
}
