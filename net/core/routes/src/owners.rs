//! The owners of host names: a host belongs to the namespace that has named it for the longest time.
//!
//! The owner's certificate for a host comes first, and only the owner answers its ACME challenges. Other namespaces may
//! add paths, unless the owner is strictly isolated. A strictly isolated owner of a wildcard also owns the newer hosts
//! below it.

use crate::{Host, ObjectName, Problem};
use dhow_api::{Tree, meta};
use dhow_types::{ColdSort, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Written by admission: `HOST=TIME` for each host that an object named after another namespace did, unless its
/// creation time already says so. Without it, editing an old object would take any host.
pub const HOSTS_SINCE: &str = "dhow.dev/hosts-since";
/// The namespaces that may use the hosts of an object like their own.
const SHARE_HOSTS_WITH: &str = "dhow.dev/share-hosts-with";
/// Further names in [`SHARE_HOSTS_WITH`] get no access.
const SHARED_MAX: usize = 256;
/// The directory in which ACME authorities look for proof that a client controls a host.
pub(crate) const CHALLENGES: &str = "/.well-known/acme-challenge";

/// The metadata of an object that its claims depend on.
#[derive(Clone, Debug)]
pub(crate) struct Claimant {
    name: ObjectName,
    created: Time,
    /// By [`Host::key`].
    since: BTreeMap<String, Time>,
    shared_with: Arc<BTreeSet<String>>,
}

impl Claimant {
    pub(crate) fn read(tree: &Tree) -> Self {
        let items = |name| meta::annotation(tree, name).unwrap_or("").split(',').map(str::trim);
        let entry = |item: &str| {
            let (host, time) = item.split_once('=')?;
            Some((Host::parse(host).key().to_owned(), Time::parse(time).ok()?))
        };
        // The latest time of a host counts, so a host name that contains separators cannot backdate another.
        let mut since: Vec<(String, Time)> = items(HOSTS_SINCE).filter_map(entry).collect();
        since.cold_sort();
        let shared_with = items(SHARE_HOSTS_WITH).filter(|name| !name.is_empty()).take(SHARED_MAX);
        Self {
            name: ObjectName::new(meta::namespace(tree), meta::name(tree)),
            created: meta::creation_timestamp(tree).unwrap_or_default(),
            since: since.into_iter().collect(),
            shared_with: Arc::new(shared_with.map(str::to_owned).collect()),
        }
    }

    /// Postpones all of its claims.
    pub(crate) fn not_before(self, date: Time) -> Self {
        Self { created: self.created.max(date), ..self }
    }

    /// The time since which the object has named a host.
    pub(crate) fn since(&self, host: &Host) -> Time {
        self.since.get(host.key()).map_or(self.created, |since| self.created.max(*since))
    }

    pub(crate) fn claim(&self, host: &Host) -> HostClaim {
        HostClaim {
            host: host.clone(),
            since: self.since(host),
            by: self.name.clone(),
            one_label: false,
            gateway: None,
            shared_with: self.shared_with.clone(),
        }
    }
}

/// A host that a served object names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostClaim {
    pub(crate) host: Host,
    pub(crate) since: Time,
    pub(crate) by: ObjectName,
    /// Whether a wildcard stands for one label, as in Ingresses.
    pub(crate) one_label: bool,
    /// For a route, the namespace of a Gateway that it is attached to.
    pub(crate) gateway: Option<Arc<str>>,
    pub(crate) shared_with: Arc<BTreeSet<String>>,
}

/// The namespace that a host belongs to.
#[derive(Debug)]
pub(crate) struct HostOwner {
    pub(crate) namespace: Arc<str>,
    since: Time,
    pub(crate) is_strict: bool,
    one_label: bool,
    /// The namespaces of the Gateways that serve the host for the owner.
    gateways: BTreeSet<Arc<str>>,
    shared_with: BTreeSet<Arc<BTreeSet<String>>>,
}

/// An object that wants to use a host.
#[derive(Clone, Copy, Debug)]
pub(crate) struct User<'a> {
    pub(crate) namespace: &'a str,
    /// For a route, the namespace of its Gateway.
    pub(crate) gateway: Option<&'a str>,
}

impl<'a> User<'a> {
    pub(crate) fn of(name: &'a ObjectName) -> Self {
        Self { namespace: &name.namespace, gateway: None }
    }
}

impl HostOwner {
    /// Whether an object may do with the host what the owner may. A Gateway delegates to the routes that it admits.
    pub(crate) fn permits(&self, user: User<'_>) -> bool {
        *self.namespace == *user.namespace
            || user.gateway == Some(&*self.namespace)
            || self.gateways.contains(user.namespace)
            || self.shared_with.iter().any(|names| names.contains(user.namespace))
    }
}

/// The ways to use a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    Path,
    Certificate,
    Challenge,
    /// As another name for a whole host.
    Alias,
    /// TLS passthrough on a port where the node also terminates TLS.
    Passthrough,
}

/// The owners of all hosts.
#[derive(Debug, Default)]
pub struct Owners {
    /// By [`Host::key`].
    hosts: BTreeMap<Box<str>, Arc<HostOwner>>,
    pub(crate) has_strict: bool,
}

impl Owners {
    /// Decides between claims. The result is valid for each host whose overlapping claims are all given.
    pub fn new<'a>(claims: impl IntoIterator<Item = &'a HostClaim>, is_strict: impl Fn(&str) -> bool) -> Self {
        let mut claims: Vec<&HostClaim> = claims.into_iter().filter(|claim| claim.host != Host::Any).collect();
        claims.cold_sort_by_key(|claim| (claim.since, &claim.by));
        let mut oldest: BTreeMap<&str, HostOwner> = BTreeMap::new();
        for claim in claims {
            let owner = oldest.entry(claim.host.key()).or_insert_with(|| HostOwner {
                namespace: claim.by.namespace.clone(),
                since: claim.since,
                is_strict: is_strict(&claim.by.namespace),
                one_label: true,
                gateways: BTreeSet::new(),
                shared_with: BTreeSet::new(),
            });
            if owner.namespace == claim.by.namespace {
                owner.one_label &= claim.one_label;
                owner.gateways.extend(claim.gateway.clone());
                owner.shared_with.insert(claim.shared_with.clone());
            }
        }
        let has_strict = oldest.values().any(|owner| owner.is_strict);
        let direct =
            Self { hosts: oldest.into_iter().map(|(key, owner)| (key.into(), Arc::new(owner))).collect(), has_strict };
        let decide = |key: &str, own: &Arc<HostOwner>| {
            let user = User { namespace: &own.namespace, gateway: None };
            let wider = direct.wider(key).filter(|wider| wider.is_strict && wider.since <= own.since);
            let wider = wider.filter(|wider| !wider.permits(user) && !own.gateways.contains(&wider.namespace));
            wider.min_by_key(|wider| wider.since).unwrap_or(own).clone()
        };
        Self { hosts: direct.hosts.iter().map(|(key, own)| (key.clone(), decide(key, own))).collect(), has_strict }
    }

    /// Checks that a namespace may provide or order a certificate for a host.
    pub fn check_certificate(&self, host: &Host, namespace: &str) -> Result<(), Problem> {
        self.check(host, User { namespace, gateway: None }, Usage::Certificate)
    }

    pub(crate) fn check(&self, host: &Host, user: User<'_>, usage: Usage) -> Result<(), Problem> {
        let owner = self.of(host.key()).filter(|owner| owner.is_strict || usage != Usage::Path);
        let Some(owner) = owner.filter(|owner| !owner.permits(user)) else { return Ok(()) };
        let why = match usage {
            Usage::Path => "which is strictly isolated",
            Usage::Certificate => "which alone provides its certificate",
            Usage::Alias => "which alone can make it an alias",
            Usage::Challenge => "which alone answers its ACME challenges",
            Usage::Passthrough => "which alone receives its TLS connections",
        };
        let message = format!(
            "host `{host}` belongs to namespace `{}`, {why}; it can share the host with the annotation \
             `{SHARE_HOSTS_WITH}`",
            owner.namespace
        );
        Err(Problem::refusal("HostTaken", message))
    }

    /// The owner of a [`Host::key`] or of the name in a request: that of the closest claim.
    pub(crate) fn of(&self, key: &str) -> Option<&HostOwner> {
        self.hosts.get(key).or_else(|| self.wider(key).next()).map(|owner| &**owner)
    }

    /// The owners of the wildcards that cover a key, the closest first.
    fn wider<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a Arc<HostOwner>> {
        Host::wider_keys(key).enumerate().filter_map(move |(at, wider)| {
            self.hosts.get(wider).filter(|owner| !owner.one_label || (at == 0 && !key.starts_with('.')))
        })
    }
}
