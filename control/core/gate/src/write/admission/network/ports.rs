//! Admission of the claims that Services, Gateways and ListenerSets make to ports of the nodes.
//!
//! A write dates the claims that it adds behind all others. It is refused for a port that administrators forbid or for
//! its namespace's budget, and gets a warning for each port that it must wait for.

use super::{external_ips, routes, service};
use crate::write::admission::Attributes;
use crate::write::{View, claims};
use dhow_api::field::Fault;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_net_types::claims::{
    ALLOWED_PORTS, AllowedPorts, Claim, Claims, Dates, Denial, PORTS_SINCE, Reserved, SETTINGS_NAMESPACE, Usage,
    service_claims,
};
use dhow_net_types::{HostPorts, INGRESS_PORTS};
use dhow_routes::gateway::{ATTACHED_SINCE, Gateways};
use dhow_routes::{Kind, REPORTED_MAX};
use dhow_state::{Key, Object, Op};
use dhow_types::Rng;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The resources that claim ports on all nodes.
pub const RESOURCES: &[&str] =
    &["services", "gateways.gateway.networking.k8s.io", "listenersets.gateway.networking.k8s.io"];

/// Refuses the claims that an object may not add, and warns about those that get no traffic.
pub(crate) fn admit(attributes: &Attributes<'_>, tree: &Tree) -> Result<Vec<String>, ApiError> {
    let survey = Survey::new(attributes, tree);
    let (claims, _) = survey.review(tree)?;
    if claims.is_empty() {
        return Ok(Vec::new());
    }
    let table = survey.table();
    // A load balancer with an address from a pool does not depend on the nodes' ports.
    let has_pool = table.all().chain(&claims).any(|claim| claim.usage == Usage::PoolAddress);
    let nodes = OnceCell::new();
    let warning = |claim: &Claim| {
        let node = claim.at.address.and_then(|ip| nodes.get_or_init(|| proxy_ports(attributes.ctx.view)).get(&ip));
        let of_proxy = node.filter(|ports| ports.is_web(claim.at)).map(|_| Denial::Reserved(Reserved::Ingress));
        of_proxy.or_else(|| table.check(claim, node.is_some()).err()).map(|why| why.message(claim.at))
    };
    let needed = claims.iter().filter(|claim| !has_pool || claim.usage != Usage::LoadBalancer);
    Ok(needed.filter_map(warning).take(REPORTED_MAX).collect())
}

/// Allocates what a Service lacks, and records the dates of all claims to ports and hosts, whatever the client or a
/// webhook wrote there.
pub(crate) fn claim(attributes: &Attributes<'_>, tree: &mut Tree, rng: &mut Rng) -> Result<Vec<Op>, ApiError> {
    let turn = claims::take_turn(attributes.ctx);
    let survey = Survey::new(attributes, tree);
    let (mut ops, mut adds) = (Vec::new(), false);
    match survey.kind {
        None => ops = service::claim(attributes, tree, rng, &|proto, port| survey.table().is_free(proto, port))?,
        Some(_) => adds = survey.attach(tree) | routes::date_added_hosts(attributes, tree),
    }
    let (claims, adds_ports) = survey.review(tree)?;
    set_annotation(tree, PORTS_SINCE, Dates::read(tree).annotation(&claims).as_deref());
    ops.extend((adds || adds_ports).then_some(turn));
    Ok(ops)
}

/// Records whether a ListenerSet is attached, which the checks of its ports and hosts depend on.
pub(crate) fn attach(attributes: &Attributes<'_>, tree: &mut Tree, _: &mut Rng) -> Result<(), ApiError> {
    Survey::new(attributes, tree).attach(tree);
    Ok(())
}

/// Keeps what a Service's claims depend on when its status is written, which skips admission and can change metadata.
pub(crate) fn keep_dates(attributes: &Attributes<'_>, tree: &mut Tree) {
    let Some(old) = attributes.old.filter(|_| attributes.kind.resource() == RESOURCES[0]) else { return };
    set_annotation(tree, PORTS_SINCE, meta::annotation(old, PORTS_SINCE));
    if let Some(proxy) = meta::label(old, dhow_net_types::PROXY_NAME_LABEL) {
        meta::set_label(tree, dhow_net_types::PROXY_NAME_LABEL, proxy);
    }
}

/// Refuses a malformed limit of the ports, and warns about one in the wrong place.
pub(crate) fn admit_namespace(attributes: &Attributes<'_>, tree: &Tree) -> Result<Vec<String>, ApiError> {
    let Some(text) = meta::annotation(tree, ALLOWED_PORTS) else { return Ok(Vec::new()) };
    if meta::name(tree) != SETTINGS_NAMESPACE {
        return Ok(vec![format!("annotation `{ALLOWED_PORTS}` has an effect only on `{SETTINGS_NAMESPACE}`")]);
    }
    let Some(entry) = AllowedPorts::malformed(text) else { return Ok(Vec::new()) };
    let why = "must be ports and ranges, such as 25,8000-8999";
    let fault = Fault::invalid(format!("metadata.annotations[{ALLOWED_PORTS}]"), entry, why);
    Err(ApiError::invalid(&attributes.kind.qualified(), meta::name(tree), &[fault]))
}

/// The stored objects around a write. They are read on first use, because most Services claim nothing.
struct Survey<'a> {
    attributes: &'a Attributes<'a>,
    /// `None` for a Service.
    kind: Option<Kind>,
    key: Key,
    gateways: OnceCell<Gateways>,
    table: OnceCell<Claims>,
}

impl<'a> Survey<'a> {
    fn new(attributes: &'a Attributes<'a>, tree: &Tree) -> Self {
        let key = Key::new(attributes.kind.resource(), meta::namespace(tree), meta::name(tree));
        Self { attributes, kind: routes::kind_of(attributes), key, gateways: OnceCell::new(), table: OnceCell::new() }
    }

    /// Returns the object's claims with their dates, and whether it adds any.
    fn review(&self, tree: &Tree) -> Result<(Vec<Claim>, bool), ApiError> {
        let Attributes { ctx, old, .. } = *self.attributes;
        let (before, mut claims) = (old.map(|old| self.claims_of(old)).unwrap_or_default(), self.claims_of(tree));
        let added = Dates::keep(&before, &mut claims);
        if added.is_empty() {
            return Ok((claims, false));
        }
        let table = self.table();
        let now = meta::creation_timestamp(tree).filter(|_| old.is_none()).unwrap_or(ctx.now);
        let since = table.next_date(added.iter().map(|index| claims[*index].at), now);
        added.iter().for_each(|index| claims[*index].since = since);
        // The controller's update that attaches a stored set must pass. The set's status then tells its problems.
        if self.kind == Some(Kind::ListenerSet) && old.is_some_and(|old| old["spec"] == tree["spec"]) {
            return Ok((claims, true));
        }
        let refuse = |why: String| ApiError::refused(&self.key.resource, &self.key.name, &why);
        table.check_budget(&self.key.namespace, &before, &claims).map_err(|over| {
            refuse(format!("{over}: remove some, or share one port through an Ingress or a Gateway"))
        })?;
        let added: Vec<&Claim> = added.into_iter().map(|index| &claims[index]).collect();
        for claim in added.iter().filter(|claim| !claim.usage.is_allocated()) {
            table.check_allowed(claim).map_err(|why| refuse(format!("port {} {why}", claim.at)))?;
        }
        external_ips::check_owners(self.attributes, tree, &added, table)?;
        Ok((claims, true))
    }

    /// Sets the date of a ListenerSet's attachment. Returns whether it becomes attached.
    fn attach(&self, tree: &mut Tree) -> bool {
        let Attributes { ctx, old, .. } = *self.attributes;
        let mut attaches = false;
        if self.kind == Some(Kind::ListenerSet) {
            let value = self.gateways().attachment(tree, old, || {
                attaches = true;
                let dates = self.table().all().map(|claim| claim.since).chain(routes::latest_host(ctx.view, tree));
                dates.map(|since| since + 1).fold(ctx.now, Ord::max)
            });
            set_annotation(tree, ATTACHED_SINCE, value.as_deref());
        }
        attaches
    }

    fn claims_of(&self, tree: &Tree) -> Vec<Claim> {
        self.kind.map_or_else(|| service_claims(tree), |kind| self.gateways().port_claims_of(kind, tree))
    }

    fn gateways(&self) -> &Gateways {
        self.gateways.get_or_init(|| {
            let (view, mut all) = (self.attributes.ctx.view, Gateways::default());
            let mut namespaces = std::collections::BTreeSet::from([self.key.namespace.clone()]);
            for kind in [Kind::GatewayClass, Kind::Gateway, Kind::ListenerSet] {
                for object in view.list(&kind.stored()) {
                    all.put(kind, &object.without(&["metadata.managedFields", "status.listeners"]));
                    namespaces.insert(object.key.namespace.clone());
                }
            }
            for namespace in namespaces.into_iter().filter_map(|name| view.get(&Key::new("namespaces", "", name))) {
                all.put(Kind::Namespace, &namespace.metadata());
            }
            all
        })
    }

    /// The claims of all other objects.
    fn table(&self) -> &Claims {
        self.table.get_or_init(|| {
            let view = self.attributes.ctx.view;
            let tree = |key: Key| view.get(&key).map(|object| object.tree()).unwrap_or_default();
            let settings = tree(Key::new("namespaces", "", SETTINGS_NAMESPACE));
            let mut table = Claims::of_cluster(&settings, &tree(Key::new("endpoints", "default", "kubernetes")));
            table.extend(self.gateways().port_claims());
            let services = view.list(RESOURCES[0]);
            table.extend(services.iter().filter(|one| one.key != self.key).flat_map(|one| stored_claims(one)));
            if let Some(own) = self.attributes.old.and_then(|old| self.claims_of(old).pop()) {
                table.remove(&own.holder);
            }
            table
        })
    }
}

/// Parses only the Services that can have claims, and not the status that lists every node.
fn stored_claims(service: &Object) -> Vec<Claim> {
    let has = |path: &str, words: &[&str]| {
        let text = service.text(path).and_then(|text| str::from_utf8(text).ok()).unwrap_or("");
        words.iter().any(|word| text.contains(word))
    };
    match (has("spec", &["nodePort", "LoadBalancer", "externalIPs"]), has("status", &["VIP"])) {
        (_, true) => service_claims(&service.without(&["metadata.managedFields"])),
        (true, _) => service_claims(&service.without(&["metadata.managedFields", "status"])),
        _ => Vec::new(),
    }
}

/// The ports of the proxy at each address of a node.
fn proxy_ports(view: &dyn View) -> BTreeMap<IpAddr, HostPorts> {
    let mut all = BTreeMap::<IpAddr, HostPorts>::new();
    for node in view.list("nodes") {
        let ports = HostPorts::parse(node.part("metadata.annotations")[INGRESS_PORTS].as_str().unwrap_or("")).web();
        let addresses = node.part("status.addresses");
        for ip in addresses.as_array().into_iter().flatten().filter_map(|one| meta::text(one, "address").parse().ok()) {
            all.entry(ip).or_default().0.extend(&ports.0);
        }
    }
    all
}

fn set_annotation(tree: &mut Tree, name: &str, value: Option<&str>) {
    if let Some(value) = value {
        meta::set_annotation(tree, name, value);
    } else if let Some(all) = meta::at_mut(tree, "metadata.annotations").and_then(Tree::as_object_mut)
        && all.remove(name).is_some()
        && all.is_empty()
    {
        meta::remove(tree, "metadata.annotations");
    }
}
