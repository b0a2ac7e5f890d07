//! Finds the certificates that Ingresses and Gateways request.

use crate::cache::Cache;
use crate::controllers::network::hosts;
use crate::views::{Ingress, Issuer, resource};
use dhow_api::kinds::DEFINITIONS;
use dhow_api::{Tree, meta};
use dhow_routes::gateway::GATEWAY_CONTROLLER;
use dhow_routes::{Host, IngressClasses, Problem};
use dhow_state::{Key, Object};
use dhow_types::{ColdSort, Time};
use std::collections::BTreeSet;
use std::sync::Arc;

/// There is a definition of this name where cert-manager is installed.
pub(super) const CERT_MANAGER: &str = "certificates.cert-manager.io";

/// Whether the built-in ACME client is responsible for the certificates of an object with this issuer.
pub(crate) fn is_built_in(issuer: Issuer, cache: &Cache) -> bool {
    match issuer {
        Issuer::None => false,
        Issuer::BuiltIn => true,
        Issuer::CertManager => cache.object(&Key::new(DEFINITIONS, "", CERT_MANAGER)).is_none(),
    }
}

/// One certificate, as all objects together ask for it.
pub(super) struct WantedCertificate<'a> {
    /// The oldest object that asks for it. It is told how things stand.
    pub(super) asker: &'a Arc<Object>,
    /// Without those of other namespaces.
    pub(super) hosts: BTreeSet<String>,
    /// The reason that a host was left out.
    pub(super) refused: Option<Problem>,
}

impl<'a> WantedCertificate<'a> {
    /// What is asked for in a Secret; `None` if nothing is.
    pub(super) fn find(cache: &'a Cache, secret: &Key) -> Option<Self> {
        let mut all = of_ingresses(cache, secret);
        all.extend(of_gateways(cache, secret));
        all.cold_sort_by_key(|asked| (asked.created, asked.asker.key.clone()));
        let asker = all.first()?.asker;
        let mut hosts: BTreeSet<String> = all.into_iter().flat_map(|asked| asked.hosts).collect();
        let (_, owners) = hosts::related(cache, &hosts.iter().map(|host| Host::parse(host)).collect());
        let mut refused = None;
        hosts.retain(|host| {
            let checked = owners.check_certificate(&Host::parse(host), &secret.namespace);
            checked.map_err(|problem| refused = Some(problem)).is_ok()
        });
        Some(Self { asker, hosts, refused })
    }
}

/// What one object asks for.
struct Asked<'a> {
    created: Time,
    asker: &'a Arc<Object>,
    hosts: Vec<String>,
}

fn of_ingresses<'a>(cache: &'a Cache, secret: &Key) -> Vec<Asked<'a>> {
    let asking = |ingress: &&Arc<Ingress>| !ingress.object.index.deleting && is_built_in(ingress.issuer, cache);
    let hosts = |ingress: &Ingress| -> Vec<String> {
        let certificates = ingress.routes.certificates.iter().filter(|one| *one.secret.name == *secret.name);
        certificates.flat_map(|one| &one.hosts).map(ToString::to_string).collect()
    };
    let all = cache.all::<Ingress>(&secret.namespace).filter(asking).map(|ingress| (ingress, hosts(ingress)));
    let named: Vec<_> = all.filter(|(_, hosts)| !hosts.is_empty()).collect();
    if named.is_empty() {
        return Vec::new();
    }
    let classes: Vec<Tree> = cache.all_of(resource::INGRESS_CLASSES, "").iter().map(|class| class.tree()).collect();
    let classes = IngressClasses::read(&classes);
    let served = named.into_iter().filter(|(ingress, _)| classes.have(&ingress.routes));
    served.map(|(ingress, hosts)| Asked { created: ingress.routes.created, asker: &ingress.object, hosts }).collect()
}

fn of_gateways<'a>(cache: &'a Cache, secret: &Key) -> Vec<Asked<'a>> {
    let is_served = |gateway: &Tree| {
        let class = Key::new(resource::GATEWAY_CLASSES, "", meta::text(gateway, "spec.gatewayClassName"));
        let class = cache.object(&class).map(|class| class.tree());
        class.is_some_and(|class| meta::text(&class, "spec.controllerName") == GATEWAY_CONTROLLER)
    };
    let asked = cache.all_of(resource::GATEWAYS, &secret.namespace).into_iter().filter_map(|asker| {
        let tree = asker.tree();
        let named = listeners(&tree).into_iter().filter(|(name, _)| *name == *secret.name);
        let hosts: Vec<String> = named.map(|(_, host)| host).collect();
        let is_ours = !asker.index.deleting && is_built_in(Issuer::read(&tree), cache);
        let created = meta::creation_timestamp(&tree).unwrap_or_default();
        (is_ours && !hosts.is_empty() && is_served(&tree)).then_some(Asked { created, asker, hosts })
    });
    asked.collect()
}

/// The Secrets of its own namespace that a Gateway names, with the host that each is for.
pub(super) fn listeners(gateway: &Tree) -> Vec<(String, String)> {
    let namespace = meta::namespace(gateway);
    let ends_tls = |listener: &&Tree| {
        matches!(meta::text(listener, "protocol"), "HTTPS" | "TLS") && meta::text(listener, "tls.mode") != "Passthrough"
    };
    let is_own = |one: &&Tree| {
        matches!(meta::text(one, "kind"), "" | "Secret")
            && meta::text(one, "group").is_empty()
            && matches!(meta::text(one, "namespace"), other if other.is_empty() || other == namespace)
    };
    let mut found = Vec::new();
    for listener in meta::list(gateway, "spec.listeners").iter().filter(ends_tls) {
        let host = meta::text(listener, "hostname");
        for secret in meta::list(listener, "tls.certificateRefs").iter().filter(is_own).filter(|_| !host.is_empty()) {
            found.push((meta::text(secret, "name").to_owned(), host.to_owned()));
        }
    }
    found
}

/// What the `tls` of an Ingress lacks, so that no certificate can be got for it.
pub(crate) fn incomplete(ingress: &Tree) -> Vec<String> {
    let all = meta::list(ingress, "spec.tls").iter().enumerate();
    let lacking = all.filter_map(|(at, tls)| {
        let missing = match (meta::text(tls, "secretName"), meta::list(tls, "hosts")) {
            ("", _) => "secretName",
            (_, []) => "hosts",
            _ => return None,
        };
        Some(format!("no certificate is requested for `spec.tls[{at}]`: it needs `{missing}`"))
    });
    lacking.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn gateways_ask_for_the_hosts_of_listeners_that_end_tls() {
        let listener =
            |protocol: &str, host: &str, tls: Tree| json!({"protocol": protocol, "hostname": host, "tls": tls});
        let refs = json!({"certificateRefs": [{"name": "one"}]});
        for (listener, expected) in [
            (listener("HTTPS", "a.test", refs.clone()), vec!["one a.test"]),
            (listener("HTTPS", "", refs.clone()), vec![]),
            (listener("HTTP", "a.test", refs.clone()), vec![]),
            (listener("TLS", "a.test", json!({"mode": "Passthrough"})), vec![]),
            (listener("HTTPS", "a.test", json!({"certificateRefs": [{"name": "one", "namespace": "other"}]})), vec![]),
        ] {
            let gateway = json!({"metadata": {"namespace": "a"}, "spec": {"listeners": [listener]}});
            let found: Vec<String> =
                listeners(&gateway).iter().map(|(secret, host)| format!("{secret} {host}")).collect();
            assert_eq!(found, expected, "{listener}");
        }
    }

    #[test]
    fn what_lacks_a_name_is_told() {
        let tls = json!([{"hosts": ["a.test"], "secretName": "a"}, {"hosts": ["a.test"]}, {"secretName": "a"}]);
        let told = incomplete(&json!({"spec": {"tls": tls}})).join("\n");
        assert!(
            told.contains("tls[1]`: it needs `secretName`") && told.contains("tls[2]`: it needs `hosts`"),
            "{told}"
        );
        assert_eq!(told.lines().count(), 2);
    }
}
