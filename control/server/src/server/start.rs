//! Starts a control node: determines which member owns the data directory, binds its sockets, builds its parts and
//! spawns its tasks.

use crate::access::issuers::Issuers;
use crate::access::{Access, fairness};
use crate::acme::Authority;
use crate::admission::Admission;
use crate::aggregation::{self, Aggregation};
use crate::api::feed::{self, Feeds};
use crate::audit::Audit;
use crate::backup::restore::unfinished;
use crate::backup::{self, Backups};
use crate::clock::{ClockMonitor, now, seed};
use crate::config::Config;
use crate::controllers::{self, Executor};
use crate::error::{Rebuild, ServerError};
use crate::images::compiled::Compiled;
use crate::images::{self, Images};
use crate::leader::{self, Leader, bootstrap};
use crate::membership::join::{self, FormerIdentity, Join, Joined};
use crate::membership::links::Links;
use crate::membership::member::{self, Cluster, ClusterId, FOUNDER, Member, MemberFile};
use crate::membership::ranges::{Ranges, Wanted};
use crate::membership::{
    Membership, addresses, encryption, follow, forwarding, hardening, health, heartbeats, kubeconfig, peers, rebuild,
    renewal, rotation,
};
use crate::metrics::Metrics;
use crate::pki::authority::{self, CaRecord};
use crate::pki::certs::{CertificateRequest, Certs, quic_tls};
use crate::pki::holders::Holders;
use crate::pki::{self, IssuedCertificates, StoreKeys, StoredKeys};
use crate::router::{App, serve};
use crate::server::{Server, dropped_addresses, membership_file};
use crate::store::{self, Store, cache, expiry};
use crate::streams::nodes::Nodes;
use crate::streams::{Streams, log_search};
use dhow_gate::access::defaults;
use dhow_gate::aggregation::Remotes;
use dhow_gate::policies::Policies;
use dhow_gate::webhook::Webhooks;
use dhow_gate::write::claims::CLAIMS;
use dhow_pki::token::JoinToken;
use dhow_pki::{Ca, KeyId, Usage};
use dhow_quic::Endpoint;
use dhow_registry::Registry;
use dhow_state::{Expect, Op, Txn};
use dhow_store::{OpenError, Replica, Start, Thread};
use dhow_tasks::{Shares, Stop, Tasks};
use dhow_types::Chain;
use dhow_types::clocks::EARLIEST;
use parking_lot::Mutex;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::watch;
use tracing::{info, warn};

/// Where the API listens unless something else is said.
const USUAL_PORT: u16 = 6443;

/// How long a start waits for the others, so that it serves what they know: a leader is elected in a second, and a
/// newcomer gets an image of the state in a few.
const WAIT_FOR_OTHERS: Duration = Duration::from_secs(20);

/// How long the certificate is good with which a member that lost its data asks to be taken in again.
const FORMER_VALID_MS: u64 = 3600 * 1000;

/// Interval between readings of an unset clock.
const CLOCK_POLL: Duration = Duration::from_millis(500);

/// Delay before a starting member serves its status and the list of members, which they may need to
/// find each other.
const ACCEPT_AFTER: Duration = Duration::from_secs(3);

/// A member with its store open.
struct Opened {
    replica: Replica,
    links: Links,
    store_keys: StoreKeys,
    kept: StoredKeys,
    file: MemberFile,
    member: Member,
    /// The cluster begins with this start.
    is_founding: bool,
    /// Where the data of a member is that was lost.
    set_aside: Option<PathBuf>,
    /// The safe defaults of the cluster that it has just joined, whose state it lacks so far.
    joined_defaults: Option<String>,
}

pub(crate) async fn start(config: Config) -> Result<Server, ServerError> {
    if !has_store(&config.data_dir) {
        Ranges::resolve(None, wanted_ranges(&config))?;
    }
    wait_for_clock(&config).await;
    let (listener, udp, bound) = bind_sockets(config.bind)?;
    let link_tasks = Tasks::new("links");
    let opened = open(&config, bound, &link_tasks).await;
    membership_file::record(&config);
    let opened = opened?;
    let replica = opened.replica.clone();
    let started = serve(config, opened, (listener, udp, bound), &link_tasks).await;
    if started.is_err() {
        // The store and its links hold each other: it ends by being told.
        replica.close().await;
        link_tasks.signal();
    }
    started
}

async fn serve(
    config: Config,
    opened: Opened,
    (listener, udp, bound): (TcpListener, UdpSocket, SocketAddr),
    link_tasks: &Tasks,
) -> Result<Server, ServerError> {
    let valid_ms = u64::try_from(config.certificate_life.as_millis()).unwrap_or(pki::VALID_MS);
    let [tasks, background] = ["api", "controllers"].map(|name| Tasks::with_duties(name, link_tasks.duties().clone()));
    let Opened { replica, links, store_keys, kept, file, member, is_founding, set_aside, joined_defaults } = opened;
    let StoredKeys { ca: founding_ca, record, given } = kept;
    let ranges = Ranges::resolve(Ranges::stored(&replica.state()).as_ref(), wanted_ranges(&config))?;
    let mut services = ranges.services()?;
    services.node_mask = config.node_mask;
    let generation = Cluster::of(&replica.state()).map_or(0, |(cluster, _)| cluster.generation).max(file.generation);
    let store =
        Arc::new(Store::new(replica, services, config.store_bytes_max, clock_of(&founding_ca), (&tasks, &background)));
    let adopted = joined_defaults.or_else(|| defaults::of(&store.view()));
    for version in adopted.iter().chain(&config.defaults) {
        defaults::check(version).map_err(|why| ServerError::Refused(format!("{why}: upgrade it")))?;
    }
    let has_defaults = !member.witness && (adopted.is_some() || config.defaults.is_some());
    let audit = config.audit.as_ref().filter(|audit| audit.policy.is_some() || has_defaults);
    let audit = audit.map(|audit| Audit::open(audit, store.clone())).transpose()?.map(Arc::new);
    let issuers = Issuers::open(&config.authentication)?;
    let acme_directory = config.acme.as_ref().map(|acme| acme.directory.clone());
    let authority = config.acme.clone().map(Authority::open).transpose()?;
    let Config {
        data_dir,
        mut backups,
        compile,
        tls_sans,
        load_balancer_pool,
        gateway_address_pool,
        packs_pods,
        spans,
        ..
    } = config;
    let Config { node_mask, backup_bucket, join, defaults, hardened, outer_services, .. } = config;
    backups.volumes |= has_defaults && backup_bucket.is_some();
    let extra = tls_sans.iter().map(|name| pki::read_san(name)).collect::<Result<Vec<_>, _>>()?;
    if member.witness && !extra.is_empty() {
        info!(
            "a witness keeps the additional names that it joined with, because other control nodes issue its \
         certificates"
        );
    }
    let own = CertificateRequest {
        key_pem: pki::server_key(&data_dir)?,
        subject: pki::member_subject(member.id),
        names: pki::MemberNames::of(member.address, &services).own(bound, extra),
        valid_ms,
    };
    let key_id = Some(KeyId::of_private_key(&own.key_pem)?);
    let member = Member { names: tls_sans, host: pki::host_name(), key_id, ..member };
    dropped_addresses::warn_if_any(&store.replica.state(), &member, bound, &own.names.now());
    let (identity, admin) = match given {
        Some(IssuedCertificates { identity, admin }) => (identity.clone(), admin.unwrap_or(identity)),
        None => {
            let ca = record.open(&founding_ca)?;
            (own.issue(&ca)?, ca.issue(&pki::admin_subject(), &[], Usage::Client, now(), valid_ms)?)
        }
    };
    let opening = {
        // The packets of nodes pass there too, and are opened elsewhere.
        let _entered = links.thread().enter();
        Endpoint::on(udp, &quic_tls(&record, &identity), links.runtime_selector())
    };
    let endpoint = opening.map_err(|source| ServerError::Quic { address: bound, source })?;
    links.set_endpoint(endpoint.clone());
    links.add_removed(member::removed(&store.replica.state()));
    links.set_replica(store.replica.clone());
    let registry_dir = data_dir.join("registry");
    let registry = Registry::open(&registry_dir).map_err(|source| ServerError::Io { path: registry_dir, source })?;
    let certs = Arc::new(Certs::new((founding_ca, record), own, identity, endpoint.clone())?);
    let compiled_dir = data_dir.join("compiled");
    let compiled = Compiled::open(compiled_dir.clone(), compile, certs.clone())
        .map_err(|source| ServerError::Io { path: compiled_dir, source })?;

    let holders = Arc::new(Holders::new(store.clone(), member.witness));
    let access = Arc::new(Access::new(store.clone(), certs.clone(), issuers));
    let log_searches = Shares::new(log_search::SEARCHES_MAX);
    let streams =
        Arc::new(Streams { store: store.clone(), nodes: Nodes::default(), log_searches, tasks: link_tasks.clone() });
    let admission = Arc::new(Admission::new(streams.clone()));
    let aggregation = Arc::new(Aggregation::new(certs.clone(), streams.clone(), admission.clone()));
    let metrics = Arc::new(Metrics::new(certs.clone(), streams.clone(), member.url()));
    let backups = Arc::new(Backups::new(data_dir.join("backups"), backups, backup_bucket));
    let reported = backups.clone();
    let membership = Arc::new(Membership {
        store: store.clone(),
        certs: certs.clone(),
        admission: admission.clone(),
        store_keys,
        ranges,
        member,
        links: links.clone(),
        members: watch::Sender::new(file.members.clone()),
        change_lock: tokio::sync::Mutex::new(()),
        file: Mutex::new((data_dir, file)),
        backups: Box::new(move || reported.status()),
        generation,
        superseded_by: watch::Sender::default(),
        join_url: join.map(|join| join.server.trim_end_matches('/').to_owned()),
        rekeyed: watch::Sender::default(),
    });
    let images = Arc::new(Images { store: store.clone(), membership: membership.clone(), registry });
    let compiled = Arc::new(compiled);
    let app = Arc::new(App {
        feeds: Arc::new(Feeds::new(store.clone())),
        examinations: Default::default(),
        unsent: Default::default(),
        endpoint: endpoint.clone(),
        store,
        certs,
        holders: holders.clone(),
        audit,
        access,
        streams,
        admission,
        aggregation,
        membership,
        images,
        compiled,
        backups,
        metrics,
        spans,
        is_starting: AtomicBool::new(true),
    });
    let membership = app.membership.clone();
    let nodes = app.streams.nodes.clone();
    let forwarded = link_tasks.clone();
    if !membership.member.witness {
        background.spawn("forwarding", forwarding::dial_members(membership.clone(), nodes.clone(), endpoint.clone()));
    }
    let on_member = move |connection: dhow_quic::Connection| {
        if connection.is_tunneled() {
            forwarded.spawn("forwarding connection", forwarding::serve(membership.clone(), nodes.clone(), connection));
        } else {
            links.accepted(connection);
        }
    };
    let on_heartbeat = heartbeats::handler(app.membership.clone());
    let outage = app.store.health.outage.subscribe();
    let accepting = app.streams.nodes.clone().accept(
        endpoint.clone(),
        crate::streams::nodes::LinkParts { holders, on_heartbeat, outage },
        on_member,
        link_tasks.clone(),
        link_tasks.stop_token(),
    );
    link_tasks.spawn("node connections", accepting);
    background.spawn("addresses", addresses::search(app.membership.clone()));
    background.spawn("peers", peers::poll(app.membership.clone()));
    let leader = Arc::new(leader_of(&app, outer_services));
    let mut accept = Some(serve::accept(listener, app.clone(), tasks.clone(), tasks.stop_token()));
    let accept_early = async {
        tokio::time::sleep(ACCEPT_AFTER).await;
        // A member without any state cannot tell who may ask.
        if let Some(accept) = accept.take_if(|_| !app.store.replica.state().is_empty()) {
            tasks.spawn("accept", accept);
        }
        std::future::pending().await
    };
    let settled = tokio::select! {
        settled = settle(&leader, &app.images, is_founding) => settled,
        never = accept_early => never,
    };
    let prepared = settled.inspect_err(|_| [&tasks, &background].into_iter().for_each(Tasks::signal))?;
    rotation::adopt_stored(&app.membership)?;
    rotation::renew_if_due(&app.membership, now()).await;
    hardening::start(&app.membership, &background, hardening::Request { hardened, defaults }).await;
    let controllers = dhow_controllers::Config {
        cluster_cidr: app.membership.ranges.cluster_cidr.clone(),
        node_mask,
        seed: seed()?,
        load_balancer_pool,
        gateway_address_pool,
        acme_directory,
        packs: packs_pods,
        ..dhow_controllers::Config::default()
    };
    let kubeconfig = kubeconfig::start(&app.membership, app.holders.clone(), &background, &admin, bound);
    spawn_background(&app, &background, endpoint.foreign_peers());
    if !app.membership.member.witness {
        background.spawn("lead", leader::run(leader, prepared));
        background.spawn("controllers", controllers::run(Arc::new(executor_of(&app, authority)), controllers));
    }
    app.is_starting.store(false, Ordering::Release);
    accept.into_iter().for_each(|accept| tasks.spawn("accept", accept));
    info!(address = %bound, member = app.membership.member.id, name = app.membership.member.name, "serving the API");
    let ca_pem = app.certs.ca_pem();
    let links = link_tasks.clone();
    Ok(Server { app, bound, admin, ca_pem, kubeconfig, set_aside, has_defaults, endpoint, tasks, background, links })
}

fn wanted_ranges(config: &Config) -> Wanted<'_> {
    let address = reachable(config.bind).ip();
    Wanted { services: config.service_cidr.as_deref(), pods: config.cluster_cidr.as_deref(), address }
}

fn clock_of(ca: &Ca) -> ClockMonitor {
    ClockMonitor::new(dhow_pki::certificate_info_pem(ca.cert_pem()).map_or(EARLIEST, |info| info.not_before))
}

/// Waits until a machine that booted without the time has it, so that nothing is signed or overwritten before.
async fn wait_for_clock(config: &Config) {
    if now() >= EARLIEST {
        return;
    }
    let Some(kept) = [false, true].into_iter().find_map(|witness| pki::load(&config.data_dir, witness).ok()?) else {
        return;
    };
    let clock = clock_of(&kept.ca);
    if let Some(why) = clock.fault() {
        warn!(why, "waiting for the clock");
    }
    while clock.fault().is_some() {
        tokio::time::sleep(CLOCK_POLL).await;
    }
}

/// Returns the keys of a member. The store is the truth, once it has the cluster's record.
fn current_keys(
    dir: &Path,
    kept: Result<StoredKeys, ServerError>,
    replica: &Replica,
) -> Result<StoredKeys, ServerError> {
    let cluster = Cluster::of(&replica.state());
    let (record, _) = CaRecord::stored(&replica.state());
    let Some((cluster, _)) = cluster else { return kept };
    pki::rebuild(dir, Ca::load(&cluster.ca_cert, &cluster.ca_key)?, record, kept.ok().map(|kept| kept.record))
}

/// Says once that members or agents of another cluster call here, and what to do about it.
async fn warn_of_foreign_peers(mut foreign_peers: watch::Receiver<u64>, certs: Arc<Certs>, stop: Stop) {
    let Some(Ok(_)) = stop.or(foreign_peers.wait_for(|count| *count > 0)).await else { return };
    if certs.ca().record.is_rotated() {
        warn!(
            "a peer with a certificate from another CA is trying to connect: an agent that missed the rotation of the \
             CA renews its certificate by itself; any other peer must rejoin"
        );
    } else {
        warn!(
            "a member or agent of another cluster is trying to connect: to join that cluster, remove the \
             data directory and start with `--join`; if this cluster replaces that one, its agents must \
             rejoin"
        );
    }
}

fn leader_of(app: &App, outer_services: Option<dhow_net_types::OuterServices>) -> Leader {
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

fn executor_of(app: &App, authority: Option<Authority>) -> Executor {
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

fn spawn_background(app: &App, background: &Tasks, foreign_peers: watch::Receiver<u64>) {
    background.spawn("members", follow::follow_members(app.membership.clone()));
    background.spawn(
        "foreign peers",
        warn_of_foreign_peers(foreign_peers, app.certs.clone(), app.store.background_stop.clone()),
    );
    background.spawn("health", health::monitor(app.membership.clone()));
    background.spawn("removal", follow::log_removal(app.membership.clone()));
    background.spawn("certificate", renewal::renew_periodically(app.membership.clone()));
    if app.membership.member.witness {
        return;
    }
    background.spawn("priority levels", fairness::follow(app.access.clone()));
    background.spawn("encryption", encryption::follow(app.membership.clone()));
    background.spawn("CA", rotation::follow(app.membership.clone()));

    background.spawn("webhooks", cache::follow::<Webhooks>(app.store.clone()));
    background.spawn("admission policies", cache::follow::<Policies>(app.store.clone()));
    background.spawn("APIServices", cache::follow::<Remotes>(app.store.clone()));
    background.spawn("aggregated servers", aggregation::discover(app.aggregation.clone()));
    background.spawn("feeds", feed::follow(app.feeds.clone()));
    background.spawn("expiry sweep", expiry::sweep(app.store.clone()));
    background.spawn("images", images::follow(app.images.clone()));
    background.spawn("image sweep", images::sweep(app.images.clone()));
    background.spawn("backups", backup::schedule::run(app.backups.clone(), app.images.clone(), app.volumes()));
    background.spawn("restore", backup::restore::awaited::run(app.backups.clone(), app.volumes()));
}

/// Before anything is served: the first objects of a cluster of one, or, among several, what the others know. Gives the
/// term in which this member leads and has made those objects.
async fn settle(leader: &Arc<Leader>, images: &Images, is_founding: bool) -> Result<Option<u64>, ServerError> {
    let now = *leader.store.role.borrow();
    if store::leads(&now) {
        bootstrap::ensure(leader).await?;
        // Who keeps it says what stands in its way, and tries again.
        bootstrap::ensure_service(leader).await.ok();
        bootstrap::publish(leader, &[(leader.membership.member.clone(), true)]).await?;
        if is_founding {
            images::adopt(images).await;
        }
        return Ok(Some(now.term));
    }
    if leader.membership.member.witness {
        return Ok(None);
    }
    let caught_up = tokio::time::timeout(WAIT_FOR_OTHERS, async {
        while leader.store.replica.barrier().await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    // No link comes up with a certificate from a wrong clock, and only a started member reissues it.
    let wrong_clock = async {
        while leader.store.clock.fault().is_none() && pki::certs::is_valid(&leader.membership.certs.identity()) {
            tokio::time::sleep(CLOCK_POLL).await;
        }
    };
    let in_time = tokio::select! {
        () = wrong_clock => false,
        () = follow::until_removed(&leader.membership) => return Err(leader.membership.removed()),
        failure = leader.store.replica.failed() => return Err(leader.membership.failed(failure)),
        superseded = leader.membership.until_superseded() => return Err(superseded),
        caught_up = caught_up => caught_up.is_ok(),
    };
    if !in_time {
        let why = leader.store.clock.fault().unwrap_or_else(|| health::NO_QUORUM.to_owned());
        warn!(why, "starting out of service; requests fail until that is fixed");
        leader.store.health.outage.send_replace(Some(why));
    }
    Ok(None)
}

/// Finds out which member this is, by its data directory or by joining, and opens its store.
async fn open(config: &Config, bound: SocketAddr, tasks: &Tasks) -> Result<Opened, ServerError> {
    let dir = &config.data_dir;
    let address = reachable(bound);
    if bound.ip().is_unspecified() && address.ip().is_loopback() {
        warn!("this machine has no network address: if other machines cannot connect later, restart this control node");
    }
    if let Some(name) = &config.name {
        member::check_name(name).map_err(|why| place(dir, format!("cannot be initialized: {why}")))?;
    }
    let half = unfinished(dir);
    if half.exists() && !has_store(dir) {
        // Without the unfinished store, a recovered directory would start as an empty cluster that agents trust.
        let why = if dir.join("pki").exists() {
            "has an interrupted recovery: run `dhow recover` again".to_owned()
        } else {
            format!("has an interrupted restore: run `dhow restore` again, or remove `{}`", half.display())
        };
        return Err(place(dir, why));
    }
    let kept = open_kept(config, address, tasks).await;
    match (kept, &config.join) {
        (Ok(Some(opened)), _) => Ok(opened),
        (Err(ServerError::Lost { why, rebuild, .. }), Some(to)) => {
            let Some(name) = &rebuild.name else {
                let why = format!(
                    "belonged to a control node whose identity is lost ({why}): add `--name NAME` and a \
                     token from `dhow member add NAME`; `dhow member list` shows which name is unreachable"
                );
                return Err(place(dir, why));
            };
            warn!(why, "the data of this control node is lost; rejoining as a new member");
            join_as_new_member(config, to, (address, name, rebuild.witness), former(dir), tasks).await
        }
        (Err(error), _) => Err(error),
        (Ok(None), Some(_)) if has_store(dir) => Err(place(
            dir,
            "holds a cluster of its own: specify a new directory to join another cluster, or start without \
             `--join`"
                .to_owned(),
        )),
        (Ok(None), Some(to)) => {
            let name = config.name.clone().unwrap_or_else(|| own_name(address));
            join_as_new_member(config, to, (address, &name, config.witness), None, tasks).await
        }
        (Ok(None), None) => {
            if !has_store(dir) {
                membership_file::check_founding(config)?;
            }
            found(config, address, tasks).await.map_err(|error| match error {
                ServerError::Store(error @ OpenError::Damaged { .. }) => {
                    damaged(dir, &error, Rebuild::unknown(config.name.clone(), false))
                }
                other => other,
            })
        }
    }
}

/// Becomes a member, of a number that no member had before.
async fn join_as_new_member(
    config: &Config,
    to: &Join,
    (address, name, witness): (SocketAddr, &str, bool),
    former: Option<FormerIdentity>,
    tasks: &Tasks,
) -> Result<Opened, ServerError> {
    let dir = &config.data_dir;
    let witness = witness || config.witness;
    let who = join::JoiningMember {
        name,
        address,
        witness,
        names: &config.tls_sans,
        settings: Ranges::resolve(None, wanted_ranges(config))?.settings(),
        former,
        defaults: config.defaults.as_deref(),
    };
    let Joined { file, kept, set_aside, defaults } = join::join(to, who, dir).await?;
    let opened = open_member(config, file, Ok(kept), address, tasks).await?;
    Ok(Opened { set_aside, joined_defaults: defaults, ..opened })
}

/// What the data directory holds: `None` if it is no member's yet.
async fn open_kept(config: &Config, address: SocketAddr, tasks: &Tasks) -> Result<Option<Opened>, ServerError> {
    let file = match MemberFile::load(&config.data_dir) {
        Ok(None) => return Ok(None),
        Ok(Some(file)) => file,
        Err(error @ ServerError::Member { .. }) => {
            let rebuild = Rebuild::unknown(config.name.clone(), config.witness);
            return Err(lost(&config.data_dir, error.to_string(), rebuild));
        }
        Err(error) => return Err(error),
    };
    open_again(config, file, config.join.as_ref(), address, tasks).await.map(Some)
}

fn lost(dir: &Path, why: String, rebuild: Rebuild) -> ServerError {
    let rebuild = Rebuild { has_certificate: !rebuild.witness && former(dir).is_some(), ..rebuild };
    ServerError::Lost { dir: dir.to_owned(), why, rebuild }
}

fn damaged(dir: &Path, error: &OpenError, rebuild: Rebuild) -> ServerError {
    lost(dir, error.to_string(), Rebuild { can_salvage: !rebuild.witness, ..rebuild })
}

/// What a member that lost its data can still show of itself.
fn former(dir: &Path) -> Option<FormerIdentity> {
    let file = MemberFile::load(dir)
        .ok()?
        .filter(|file| has_recorded_key(dir, file) && member::superseded_by(dir).is_none())?;
    let StoredKeys { ca, record, given } = pki::load(dir, file.witness).ok()??;
    let made = || {
        let subject = pki::member_subject(file.id);
        let key_pem = pki::server_key(dir).ok()?;
        record.open(&ca).ok()?.issue_for(&key_pem, &subject, &[], Usage::Client, now(), FORMER_VALID_MS).ok()
    };
    let identity = given.map_or_else(made, |given| Some(given.identity))?;
    Some(FormerIdentity { ca_pem: record.trusted_pem(), identity })
}

/// Whether the member still has the key that the others know it by.
fn has_recorded_key(dir: &Path, file: &MemberFile) -> bool {
    let recorded = file.members.iter().find(|member| member.id == file.id).and_then(|member| member.key_id.as_ref());
    // A missing file yields a new key, which is not saved.
    let own = || KeyId::of_private_key(&pki::founding_key(dir).ok()?).ok();
    recorded.is_none_or(|recorded| own().as_ref() == Some(recorded))
}

fn place(dir: &Path, why: String) -> ServerError {
    ServerError::Place { dir: dir.to_owned(), why }
}

/// The address that others are told: the machine's own, if this node listens on all.
fn reachable(bound: SocketAddr) -> SocketAddr {
    let ip =
        if bound.ip().is_unspecified() { pki::host_ip().unwrap_or(Ipv4Addr::LOCALHOST.into()) } else { bound.ip() };
    SocketAddr::new(ip, bound.port())
}

/// The machine's name; with the port, if it is not the usual one: several control nodes may run on one machine.
fn own_name(address: SocketAddr) -> String {
    let host = pki::host_name().unwrap_or_default().to_lowercase();
    let host = if member::check_name(&host).is_ok() { host } else { "control".to_owned() };
    if address.port() == USUAL_PORT { host } else { format!("{host}-{}", address.port()) }
}

fn has_store(dir: &Path) -> bool {
    std::fs::read_dir(dir.join("store")).is_ok_and(|mut entries| entries.next().is_some())
}

/// A data directory that belongs to a member.
async fn open_again(
    config: &Config,
    file: MemberFile,
    join: Option<&Join>,
    address: SocketAddr,
    tasks: &Tasks,
) -> Result<Opened, ServerError> {
    let dir = &config.data_dir;
    if let Some(wanted) = config.name.as_ref().filter(|wanted| **wanted != file.name) {
        let why = format!("belongs to the control node `{}`, not to `{wanted}`: specify another directory", file.name);
        return Err(place(dir, why));
    }
    if config.witness && !file.witness {
        let why = "belongs to a control node that stores objects: to make it a witness, run `dhow member remove` on \
         another control node, then rejoin with an empty directory";
        return Err(place(dir, why.to_owned()));
    }
    if let Some(url) = member::superseded_by(dir) {
        return Err(rebuild::superseded(dir, &file.name, file.witness, &url));
    }
    let advice = match file.members.len() {
        0 | 1 => format!(
            "; restore a backup, such as the latest in `{}`, and keep the volumes in `nodes`",
            dir.join("backups").display()
        ),
        _ => String::new(),
    };
    let gone = |why: String| lost(dir, why + &advice, Rebuild::new(&file.name, file.witness, file.id, &file.members));
    let kept = match pki::load(dir, file.witness) {
        Ok(Some(kept)) => Ok(kept),
        Ok(None) => Err(gone("its `pki` is missing".to_owned())),
        Err(ServerError::Pki(error)) => Err(gone(format!("its `pki` cannot be read: {}", Chain(&error)))),
        Err(error) => return Err(error),
    };
    // The store has the CA, if its own key is left.
    let kept = match kept {
        Err(lost) if file.witness || !has_store(dir) || !dir.join("pki").exists() => return Err(lost),
        kept => kept,
    };
    // A single member records its new key by itself. Others would refuse its links for ever.
    if file.members.len() > 1 && !has_recorded_key(dir, &file) {
        return Err(gone("its `pki/server.key` is missing or was replaced".to_owned()));
    }
    if !file.fresh && !has_store(dir) {
        // It would vote again on what it had forgotten.
        return Err(gone("its `store` is missing".to_owned()));
    }
    if let (Some(Join { token, .. }), Ok(kept)) = (join, &kept) {
        let other = token.trim().parse::<JoinToken>().is_ok_and(|token| !kept.record.matches(&token).unwrap_or(true));
        if other {
            let why = "belongs to a different cluster than the token: specify another directory, or start without \
             `--join`";
            return Err(place(dir, why.to_owned()));
        }
    }
    let lacks_keys = kept.is_err();
    match open_member(config, file.clone(), kept, address, tasks).await {
        Err(ServerError::Store(error @ OpenError::Damaged { .. })) => {
            Err(damaged(dir, &error, Rebuild::new(&file.name, file.witness, file.id, &file.members)))
        }
        // The other members have all data, unless the key is in a file that the operator may just have mixed up.
        Err(ServerError::Store(error @ OpenError::NoKey { .. }))
            if lacks_keys || (file.members.len() > 1 && config.encryption_key_file.is_none()) =>
        {
            Err(gone(error.to_string()))
        }
        opened => opened.inspect(|_| {
            if join.is_some() {
                info!("this control node has already joined; not joining again");
            }
        }),
    }
}

async fn open_member(
    config: &Config,
    mut file: MemberFile,
    kept: Result<StoredKeys, ServerError>,
    address: SocketAddr,
    tasks: &Tasks,
) -> Result<Opened, ServerError> {
    let dir = &config.data_dir;
    let cluster = file.cluster(dir)?;
    // A member that starts before its network must not announce a loopback address to the others.
    let is_offline = config.bind.ip().is_unspecified() && address.ip().is_loopback() && file.members.len() > 1;
    let recorded = file.members.iter().find(|member| is_offline && member.id == file.id);
    let address = recorded.map_or(address, |member| SocketAddr::new(member.address.ip(), address.port()));
    let member = Member { witness: file.witness, ..Member::new(file.id, &file.name, address) };
    let start = if file.id == FOUNDER { Start::New } else { Start::Join };
    let (replica, links, store_keys) = open_store(config, &member, start, (cluster, &file.members), tasks).await?;
    let kept = match if file.witness { kept } else { current_keys(dir, kept, &replica) } {
        Ok(kept) => kept,
        Err(error) => {
            replica.close().await;
            return Err(error);
        }
    };
    if std::mem::take(&mut file.fresh) {
        file.save(dir)?;
    }
    Ok(Opened {
        replica,
        links,
        store_keys,
        kept,
        file,
        member,
        is_founding: false,
        set_aside: None,
        joined_defaults: None,
    })
}

/// The store of a member, and its links to those that it knows of its cluster.
async fn open_store(
    config: &Config,
    member: &Member,
    start: Start,
    (cluster, members): (ClusterId, &[Member]),
    tasks: &Tasks,
) -> Result<(Replica, Links, StoreKeys), ServerError> {
    let dir = &config.data_dir;
    let keys = StoreKeys::open(dir, config.encryption_key_file.as_deref())?;
    let (thread, handle) = Thread::new().map_err(|source| ServerError::Io { path: dir.to_owned(), source })?;
    let links = Links::new(member.id, cluster, members, handle, tasks);
    let mut store = dhow_store::Config::new(dir.join("store"));
    store.member = member.id;
    store.start = start;
    store.witness = member.witness;
    store.encryption = Some(keys.encryption.clone());
    if !member.witness {
        // Read while the disk works: the first write needs it.
        drop(dhow_tasks::spawn_blocking(dhow_api::schema::table));
    }
    let peers = Arc::new(links.clone());
    let opening = dhow_tasks::spawn_blocking(move || Replica::open_on(thread, store, peers)).await;
    let opened = opening.map_err(|error| ServerError::Refused(format!("opening the store: {error}")))?;
    match opened {
        Ok(replica) => {
            keys.remove_usual(dir)?;
            Ok((replica, links, keys))
        }
        Err(error @ OpenError::NoKey { .. }) => {
            let error = keys.mismatch(dir).unwrap_or_else(|| error.into());
            if keys.is_new {
                keys.discard();
            }
            Err(error)
        }
        Err(error) => Err(error.into()),
    }
}

/// A new cluster, or one whose store is from a backup or from a version that knew no members: this member is all of it.
async fn found(config: &Config, address: SocketAddr, tasks: &Tasks) -> Result<Opened, ServerError> {
    let dir = &config.data_dir;
    if config.witness {
        return Err(place(dir, "cannot be initialized: a witness can only join a cluster, not create one".to_owned()));
    }
    let name = config.name.clone().unwrap_or_else(|| own_name(address));
    authority::check_founding_time(now()).map_err(|why| place(dir, format!("cannot be initialized: {why}")))?;
    let key_pem = pki::founding_key(dir)?;
    let key_id = Some(KeyId::of_private_key(&key_pem)?);
    let names = config.tls_sans.clone();
    let host = pki::host_name();
    let member = Member { names, host, key_id, ..Member::new(FOUNDER, &name, address) };
    let id = ClusterId::random()?;
    let (replica, links, store_keys) = open_store(config, &member, Start::New, (id, &[]), tasks).await?;
    let recorded = Cluster::of(&replica.state()).map(|(cluster, _)| cluster);
    let ca = match &recorded {
        Some(recorded) => Ca::load(&recorded.ca_cert, &recorded.ca_key)?,
        None => pki::load_ca(dir)?.map_or_else(|| Ca::create("dhow-ca", now()), Ok)?,
    };
    let record = CaRecord::stored(&replica.state()).0.unwrap_or_else(|| CaRecord::of(&ca));
    let kept = StoredKeys { ca, record, given: None };
    pki::save(dir, &key_pem, &kept)?;
    let cluster = Cluster {
        id: id.to_string(),
        ca_cert: kept.ca.cert_pem().to_owned(),
        ca_key: kept.ca.key_pem().unwrap_or_default().to_owned(),
        next_member: recorded.as_ref().map_or(FOUNDER + 1, |recorded| recorded.next_member),
        generation: recorded.map_or(0, |recorded| now().as_ms().unsigned_abs().max(recorded.generation + 1)),
    };
    let marks = super::restored_volumes::mark(&replica.state(), cluster.generation);
    let pauses = super::restored_updates::pause(&replica.state(), now());
    for txn in marks.into_iter().chain(pauses) {
        let written = replica.write(txn).await;
        written.map_err(|error| ServerError::Refused(format!("marking the restored objects: {error}")))?;
    }
    let ops = founding(&replica, &cluster, &member);
    let written = replica.write(Txn { ops }).await;
    written.map_err(|error| ServerError::Refused(format!("writing the initial cluster record: {error}")))?;
    let mut file = MemberFile::new(id, &member, vec![member.clone()]);
    (file.fresh, file.generation) = (false, cluster.generation);
    file.save(dir)?;
    Ok(Opened {
        replica,
        links,
        store_keys,
        kept,
        file,
        member,
        is_founding: true,
        set_aside: None,
        joined_defaults: None,
    })
}

/// Whoever was a member in the backup is none of this cluster.
fn founding(replica: &Replica, cluster: &Cluster, me: &Member) -> Vec<Op> {
    let state = replica.state();
    let mut ops = vec![cluster.put(Expect::Any), me.put(Expect::Any)];
    let claims = me.claim();
    let others = state.list(member::MEMBERS, None).filter(|object| object.key != me.key());
    let old = state.list(CLAIMS, None).filter(|claim| claim.key.name.starts_with("member-"));
    let (kept, gone): (Vec<_>, Vec<_>) =
        others.chain(old).partition(|object| claims.iter().any(|claim| *claim.key() == object.key));
    ops.extend(gone.iter().map(|object| Op::Delete { key: object.key.clone(), expect: Expect::Present, last: None }));
    ops.extend(encryption::forget(&state));
    let certificates = member::all(&state).into_iter().flat_map(|old| pki::certs::keys_of_member(old.id, &old.name));
    let certificates: std::collections::BTreeSet<_> = certificates.filter(|key| state.get(key).is_some()).collect();
    ops.extend(certificates.into_iter().map(|key| Op::Delete { key, expect: Expect::Present, last: None }));
    ops.extend(claims.into_iter().filter(|claim| !kept.iter().any(|object| object.key == *claim.key())));
    ops
}

/// How often a free port is looked for when the system may choose one: TCP's choice may be taken for UDP.
const BIND_ATTEMPTS: usize = 16;
/// Connections that wait to be accepted, as when a fleet returns at once. Linux lowers it to `net.core.somaxconn`.
const BACKLOG: u32 = 4_096;

/// Binds TCP and UDP to the same address.
#[expect(clippy::disallowed_methods, reason = "nodes reserve the control nodes' ports in their tables of claims")]
fn bind_sockets(bind: SocketAddr) -> Result<(TcpListener, UdpSocket, SocketAddr), ServerError> {
    let failed = |source| ServerError::Bind { address: bind, source };
    let mut attempt = 1;
    loop {
        let listen = || {
            let socket = if bind.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
            socket.set_reuseaddr(true)?;
            socket.bind(bind)?;
            socket.listen(BACKLOG)
        };
        let listener = listen().map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        match UdpSocket::bind(address) {
            Ok(udp) => return Ok((listener, udp, address)),
            Err(_) if bind.port() == 0 && attempt < BIND_ATTEMPTS => attempt += 1,
            Err(source) => return Err(failed(source)),
        }
    }
}
