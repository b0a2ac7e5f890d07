//! Finds the owners of host names in the cache, by the rules that the nodes route by.

use crate::cache::{Cache, Seen};
use crate::views::{Ingress, resource};
use dhow_api::Tree;
use dhow_net_types::{ISOLATION_LABEL, ISOLATION_STRICT};
use dhow_routes::gateway::Gateways;
use dhow_routes::{HostSet, IngressClasses, Kind, Owners};
use dhow_state::{Key, Object};
use std::sync::Arc;

/// The Ingresses that the nodes serve.
pub(super) fn served(cache: &Cache) -> impl Iterator<Item = &dhow_routes::Ingress> {
    served_of(cache, cache.everywhere::<Ingress>())
}

fn served_of<'a>(
    cache: &'a Cache,
    ingresses: impl Iterator<Item = &'a Arc<Ingress>>,
) -> impl Iterator<Item = &'a dhow_routes::Ingress> {
    let classes: Vec<Tree> = cache.all_of(resource::INGRESS_CLASSES, "").iter().map(|class| class.tree()).collect();
    let classes = IngressClasses::read(&classes);
    ingresses.map(|ingress| &ingress.routes).filter(move |ingress| classes.have(ingress))
}

/// The served Ingresses whose hosts overlap with `hosts`, and the owners of `hosts`.
pub(super) fn related<'a>(cache: &'a Cache, hosts: &HostSet) -> (Vec<&'a dhow_routes::Ingress>, Owners) {
    let ingresses: Vec<_> = served_of(cache, cache.ingresses_with(hosts)).collect();
    let mut gateways = Gateways::default();
    cache.everywhere_of(resource::GATEWAYS).for_each(|gateway| gateways.put(Kind::Gateway, &gateway.tree()));
    if !gateways.is_empty() {
        cache
            .everywhere_of(resource::GATEWAY_CLASSES)
            .for_each(|class| gateways.put(Kind::GatewayClass, &class.tree()));
        for kind in Kind::OF_GATEWAYS.into_iter().filter(|kind| *kind != Kind::Gateway) {
            for route in cache
                .everywhere_of(&kind.stored())
                .filter(|one| kind == Kind::ListenerSet || hosts.may_overlap(one.json()))
            {
                gateways.put(kind, &route.tree());
                namespace(cache, &route.key.namespace)
                    .into_iter()
                    .for_each(|one| gateways.put(Kind::Namespace, &one.metadata()));
            }
        }
    }
    let owners = owners(cache, ingresses.iter().copied(), &gateways);
    (ingresses, owners)
}

/// The owners of the hosts that these objects name.
pub(super) fn owners<'a>(
    cache: &Cache,
    ingresses: impl Iterator<Item = &'a dhow_routes::Ingress>,
    gateways: &Gateways,
) -> Owners {
    let mut claims = gateways.claims();
    claims.extend(ingresses.flat_map(|ingress| ingress.host_claims.iter().cloned()));
    Owners::new(&claims, |name| is_isolated(cache, name))
}

/// Whether a namespace is strictly isolated.
pub(super) fn is_isolated(cache: &Cache, name: &str) -> bool {
    namespace(cache, name).is_some_and(|one| is_strict(one))
}

/// Whether a change of an Ingress changes its hosts or paths.
pub(super) fn changes_claims(seen: &Seen) -> bool {
    let (old, new) = seen.views::<Ingress>();
    match (old.map(|old| &old.routes), new.map(|new| &new.routes)) {
        (Some(old), Some(new)) => !old.has_same_claims(new),
        (old, new) => old.or(new).is_some(),
    }
}

/// Wakes the Ingresses that a change may take a host or a path from, or give one back to.
pub(super) fn wake_affected(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(&Arc<Ingress>)) {
    let sides = || seen.old.iter().chain(&seen.new);
    let all = || cache.everywhere::<Ingress>();
    if seen.is(resource::INGRESSES) {
        let changed: Vec<_> =
            sides().filter_map(|side| side.get::<Ingress>()).filter(|_| changes_claims(seen)).collect();
        // A new Ingress is the youngest, and takes nothing unless it closes hosts.
        if changed.iter().any(|one| seen.old.is_some() || one.routes.closes_hosts()) {
            changed.iter().flat_map(|one| cache.ingresses_with(&one.routes.hosts)).for_each(wake);
        }
    } else if seen.is(resource::NAMESPACES) {
        if sides().filter(|side| is_strict(&side.object)).count() == 1 {
            all().for_each(wake);
        }
    } else if seen.key.resource.ends_with(dhow_routes::gateway::GROUP) {
        let is_same = seen.old.as_ref().zip(seen.new.as_ref()).is_some_and(|(old, new)| {
            ["spec", "metadata.annotations"].iter().all(|part| old.object.text(part) == new.object.text(part))
        });
        let is_named = |one: &&Arc<Ingress>| sides().any(|side| one.routes.hosts.may_overlap(side.object.json()));
        all().take_while(|_| !is_same).filter(is_named).for_each(wake);
    }
}

fn namespace<'a>(cache: &'a Cache, name: &str) -> Option<&'a Arc<Object>> {
    cache.object(&Key::new(resource::NAMESPACES, "", name))
}

fn is_strict(namespace: &Object) -> bool {
    namespace.index.label(ISOLATION_LABEL) == Some(ISOLATION_STRICT)
}
