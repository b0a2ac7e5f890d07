//! Builds the parts of a control node around its open store.

use super::clock_wait::clock_of;
use super::joining::wanted_ranges;
use super::member_store::Opened;
use super::{dropped_addresses, keys};
use crate::access::Access;
use crate::access::issuers::Issuers;
use crate::acme::Authority;
use crate::admission::Admission;
use crate::aggregation::Aggregation;
use crate::api::feed::Feeds;
use crate::audit::Audit;
use crate::backup::Backups;
use crate::config::Config;
use crate::controllers::Executor;
use crate::error::ServerError;
use crate::images::Images;
use crate::images::compiled::Compiled;
use crate::leader::Leader;
use crate::membership::Membership;
use crate::membership::links::Links;
use crate::membership::member::{self, Cluster, Member};
use crate::membership::ranges::Ranges;
use crate::metrics::Metrics;
use crate::pki;
use crate::pki::certs::{Certs, quic_tls};
use crate::pki::holders::Holders;
use crate::router::App;
use crate::store::Store;
use crate::streams::nodes::Nodes;
use crate::streams::{Streams, log_search};
use dhow_gate::access::defaults;
use dhow_pki::{Identity, KeyId};
use dhow_quic::{Endpoint, Tls};
use dhow_registry::Registry;
use dhow_tasks::{Shares, Tasks};
use parking_lot::Mutex;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::sync::watch;

/// The task groups of a control node, in the order in which they stop.
#[derive(Clone, Copy)]
pub(super) struct TaskGroups<'a> {
    pub(super) requests: &'a Tasks,
    pub(super) background: &'a Tasks,
    pub(super) links: &'a Tasks,
}

/// A control node that does not serve yet.
pub(super) struct Parts {
    pub(super) app: Arc<App>,
    pub(super) authority: Option<Arc<Authority>>,
    pub(super) admin: Identity,
    pub(super) has_defaults: bool,
}

/// The parts that can fail to open, and those that the membership needs.
struct Base {
    audit: Option<Arc<Audit>>,
    issuers: Issuers,
    endpoint: Endpoint,
    registry: Registry,
    compiled: Compiled,
    streams: Arc<Streams>,
    backups: Arc<Backups>,
    membership: Arc<Membership>,
}

pub(super) fn build(
    config: &Config,
    opened: Opened,
    udp: UdpSocket,
    bound: SocketAddr,
    groups: TaskGroups<'_>,
) -> Result<Parts, ServerError> {
    let Opened { replica, links, store_keys, kept, file, member, joined_defaults, .. } = opened;
    let ranges = Ranges::resolve(Ranges::stored(&replica.state()).as_ref(), wanted_ranges(config))?;
    let mut services = ranges.services()?;
    services.node_mask = config.node_mask;
    let generation = Cluster::of(&replica.state()).map_or(0, |(cluster, _)| cluster.generation).max(file.generation);
    let clock = clock_of(&kept.ca);
    let store = Store::new(replica, services, config.store_bytes_max, clock, (groups.requests, groups.background));
    let store = Arc::new(store);
    let has_defaults = has_defaults(config, &store, joined_defaults)? && !member.witness;
    let audit = config.audit.as_ref().filter(|audit| audit.policy.is_some() || has_defaults);
    let audit = audit.map(|audit| Audit::open(audit, store.clone())).transpose()?.map(Arc::new);
    let issuers = Issuers::open(&config.authentication)?;
    let authority = config.acme.clone().map(Authority::open).transpose()?.map(Arc::new);

    let request = keys::request(config, &member, &services, bound)?;
    let key_id = Some(KeyId::of_private_key(&request.key_pem)?);
    let member = Member { names: config.tls_sans.clone(), host: pki::host_name(), key_id, ..member };
    dropped_addresses::warn_if_any(&store.replica.state(), &member, bound, &request.names.now());
    let keys::Identities { own, admin } = keys::identities(&kept, &request)?;
    let endpoint = open_endpoint(udp, bound, &quic_tls(&kept.record, &own), &links, &store)?;
    let registry_dir = config.data_dir.join("registry");
    let registry = Registry::open(&registry_dir).map_err(|source| ServerError::Io { path: registry_dir, source })?;
    let certs = Arc::new(Certs::new((kept.ca, kept.record), request, own, endpoint.clone())?);
    let compiled_dir = config.data_dir.join("compiled");
    let compiled = Compiled::open(compiled_dir.clone(), config.compile.clone(), registry.clone())
        .map_err(|source| ServerError::Io { path: compiled_dir, source })?;

    let log_searches = Shares::new(log_search::SEARCHES_MAX);
    let streams =
        Arc::new(Streams { store: store.clone(), nodes: Nodes::default(), log_searches, tasks: groups.links.clone() });
    let mut backups = config.backups;
    backups.volumes |= has_defaults && config.backup_bucket.is_some();
    let backups = Arc::new(Backups::new(config.data_dir.join("backups"), backups, config.backup_bucket.clone()));
    let reported = backups.clone();
    let membership = Arc::new(Membership {
        store,
        certs,
        admission: Arc::new(Admission::new(streams.clone())),
        store_keys,
        ranges,
        member,
        links,
        members: watch::Sender::new(file.members.clone()),
        silent: Mutex::default(),
        change_lock: tokio::sync::Mutex::new(()),
        file: Mutex::new((config.data_dir.clone(), file)),
        backups: Box::new(move || reported.status()),
        generation,
        superseded_by: watch::Sender::default(),
        join_url: config.join.as_ref().map(|join| join.server.trim_end_matches('/').to_owned()),
        rekeyed: watch::Sender::default(),
    });
    let base = Base { audit, issuers, endpoint, registry, compiled, streams, backups, membership };
    Ok(Parts { app: Arc::new(app_of(config, base)), authority, admin, has_defaults })
}

/// Returns whether the cluster has or gets safe defaults. Refuses a version of them that this release does not know.
fn has_defaults(config: &Config, store: &Store, joined: Option<String>) -> Result<bool, ServerError> {
    let adopted = joined.or_else(|| defaults::of(&store.view()));
    for version in adopted.iter().chain(&config.defaults) {
        defaults::check(version).map_err(|why| ServerError::Refused(format!("{why}: upgrade it")))?;
    }
    Ok(adopted.is_some() || config.defaults.is_some())
}

/// Opens the QUIC endpoint, and lets the links to other members use it.
fn open_endpoint(
    udp: UdpSocket,
    bound: SocketAddr,
    tls: &Tls,
    links: &Links,
    store: &Store,
) -> Result<Endpoint, ServerError> {
    let opening = {
        // The packets of nodes pass there too, and are opened elsewhere.
        let _entered = links.thread().enter();
        Endpoint::on(udp, tls, links.runtime_selector())
    };
    let endpoint = opening.map_err(|source| ServerError::Quic { address: bound, source })?;
    links.set_endpoint(endpoint.clone());
    links.add_removed(member::removed(&store.replica.state()));
    links.set_replica(store.replica.clone());
    Ok(endpoint)
}

fn app_of(config: &Config, base: Base) -> App {
    let Base { audit, issuers, endpoint, registry, compiled, streams, backups, membership } = base;
    let store = membership.store.clone();
    let certs = membership.certs.clone();
    let admission = membership.admission.clone();
    App {
        holders: Arc::new(Holders::new(store.clone(), membership.member.witness)),
        access: Arc::new(Access::new(store.clone(), certs.clone(), issuers)),
        aggregation: Arc::new(Aggregation::new(certs.clone(), streams.clone(), admission.clone())),
        metrics: Arc::new(Metrics::new(certs.clone(), streams.clone(), membership.member.url())),
        images: Arc::new(Images { store: store.clone(), membership: membership.clone(), registry, compiled }),
        feeds: Arc::new(Feeds::new(store.clone())),
        examinations: Default::default(),
        unsent: Default::default(),
        endpoint,
        store,
        certs,
        audit,
        streams,
        admission,
        membership,
        backups,
        spans: config.spans.clone(),
        is_starting: AtomicBool::new(true),
    }
}

pub(super) fn leader_of(app: &App, outer_services: Option<dhow_net_types::OuterServices>) -> Leader {
    Leader {
        outer_services,
        store: app.store.clone(),
        access: app.access.clone(),
        streams: app.streams.clone(),
        admission: app.admission.clone(),
        aggregation: app.aggregation.clone(),
        membership: app.membership.clone(),
    }
}

pub(super) fn executor_of(app: &App, authority: Option<Arc<Authority>>) -> Executor {
    Executor {
        store: app.store.clone(),
        certs: app.certs.clone(),
        access: app.access.clone(),
        streams: app.streams.clone(),
        admission: app.admission.clone(),
        aggregation: app.aggregation.clone(),
        metrics: app.metrics.clone(),
        authority,
    }
}
