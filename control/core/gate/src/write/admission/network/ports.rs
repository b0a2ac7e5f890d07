//! Admission of the claims that Services, Gateways and ListenerSets make to ports of the nodes.
//!
//! A write dates the claims that it adds behind all others. It is refused for a port that administrators forbid or for
//! its namespace's budget, and gets a warning for each port that it must wait for.

use super::{external_ips, routes, service};
use crate::view::{Locked, PortIndex};
use crate::write::admission::Attributes;
use crate::write::claims;
use dhow_api::field::Fault;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_net_types::claims::{
    ALLOWED_PORTS, AllowedPorts, Claim, Claims, Dates, Holder, HolderKind, PORTS_SINCE, SETTINGS_NAMESPACE, Usage,
    service_claims,
};
use dhow_routes::gateway::{ATTACHED_SINCE, Gateways};
use dhow_routes::{Kind, REPORTED_MAX};
use dhow_state::{Key, Op};
use dhow_types::Rng;
use std::cell::OnceCell;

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
    let index = survey.index();
    // A load balancer with an address from a pool does not depend on the nodes' ports.
    let has_pool = !index.pooled.is_empty();
    let warning =
        |claim: &Claim| index.table.denial(claim, |ip| index.proxy_ports(ip)).map(|(at, why)| why.message(at));
    let needed = claims.iter().filter(|claim| !has_pool || claim.usage != Usage::LoadBalancer);
    Ok(needed.filter_map(warning).take(REPORTED_MAX).collect())
}

/// Allocates what a Service lacks, and records the dates of all claims to ports and hosts, whatever the client or a
/// webhook wrote there.
pub(crate) fn claim(attributes: &Attributes<'_>, tree: &mut Tree, rng: &mut Rng) -> Result<Vec<Op>, ApiError> {
    let turn = claims::take_turn(attributes.ctx);
    let survey = Survey::new(attributes, tree);
    let mut ops = Vec::new();
    let mut adds = false;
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

/// The stored objects around a write. Their index is locked on first use, because most Services claim nothing.
struct Survey<'a> {
    attributes: &'a Attributes<'a>,
    /// `None` for a Service.
    kind: Option<Kind>,
    key: Key,
    index: OnceCell<Locked<'a, PortIndex>>,
}

impl<'a> Survey<'a> {
    fn new(attributes: &'a Attributes<'a>, tree: &Tree) -> Self {
        let key = Key::new(attributes.kind.resource(), meta::namespace(tree), meta::name(tree));
        Self { attributes, kind: routes::kind_of(attributes), key, index: OnceCell::new() }
    }

    /// Returns the object's claims with their dates, and whether it adds any.
    fn review(&self, tree: &Tree) -> Result<(Vec<Claim>, bool), ApiError> {
        let Attributes { ctx, old, .. } = *self.attributes;
        let before = old.map(|old| self.claims_of(old)).unwrap_or_default();
        let mut claims = self.claims_of(tree);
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
        external_ips::check_owners(self.attributes, tree, &added, self.index())?;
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
        &self.index().gateways
    }

    /// The claims of all other objects.
    fn table(&self) -> &Claims {
        &self.index().table
    }

    fn index(&self) -> &PortIndex {
        let locked = self.index.get_or_init(|| {
            let view = self.attributes.ctx.view;
            let tree = |key: Key| view.get(&key).map(|object| object.tree()).unwrap_or_default();
            let settings = tree(Key::new("namespaces", "", SETTINGS_NAMESPACE));
            let kind = match self.kind {
                None => HolderKind::Service,
                Some(Kind::Gateway) => HolderKind::Gateway,
                Some(_) => HolderKind::ListenerSet,
            };
            let mut index = view.ports();
            index.table.configure(&settings, &tree(Key::new("endpoints", "default", "kubernetes")));
            index.hide(&Holder { kind, namespace: self.key.namespace.clone(), name: self.key.name.clone() });
            index
        });
        locked.as_ref()
    }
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
