//! Serves Ingresses on this node: watches them and their Secrets, and updates the proxy's routes.

mod refusal;
mod saved;
mod secrets;
pub(crate) mod selection;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dhow_api::Tree;
use dhow_client::{Client, Event, PatchType, resource_path};
use dhow_ingress::{Config, Event as PortEvent, Proxy, Routes};
use dhow_routes::gateway::{AssumeResolved, GROUP, RouteKind};
use dhow_routes::{Frontend, HostPorts, INGRESS_PORTS, Kind, ObjectName, Objects, SERVICE_PORTS};
use dhow_switch::{NodePort, PortHold, Switch};
use dhow_tasks::{Duties, Stop, boxed};
use dhow_types::{Chain, NodeName};
use futures_util::future::{Fuse, FutureExt as _};
use serde_json::json;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::cluster::feed::Feed;
use crate::last_known::LastKnown;
use crate::parts::BUILT;
use secrets::Secrets;
use selection::Selection;

/// Changes of objects that wait to be taken in; then their watches wait.
const CHANGES_MAX: usize = 256;
/// Changes within this time are taken in together: a list of a thousand objects makes one table.
const GATHER: Duration = Duration::from_millis(20);
/// How often it is looked whether a kind has been defined.
const LOOK_AGAIN: Duration = Duration::from_secs(30);
/// When the API is asked again to note the ports.
const RETRY: Duration = Duration::from_secs(5);
/// The longest wait for the Secrets of the first routes after a restart, while connections wait on the ports.
const FIRST_SECRETS_MAX: Duration = Duration::from_secs(2);
/// The kinds that the routes between Pods are made of.
const MESH_KINDS: [Kind; 3] = [Kind::Route(RouteKind::Http), Kind::Route(RouteKind::Grpc), Kind::ReferenceGrant];

/// The inputs and outputs of the task that serves Ingresses and Gateways.
pub(crate) struct Ingress {
    /// The Node's annotations that list its open ports.
    pub(crate) host_ports: watch::Sender<BTreeMap<&'static str, String>>,
    pub(crate) selection: watch::Receiver<Selection>,
    pub(crate) node: NodeName,
    pub(crate) client: Client,
    pub(crate) feed: Feed,
    pub(crate) last_known: Arc<LastKnown>,
    pub(crate) switch: Switch,
}

/// Serves until told to stop. Without `node_ports`, the node opens no socket and routes only the calls of its Pods.
///
/// Without the feature `ingress`, it reports only the ports of Services, so no Ingress or Gateway lists its address.
pub(crate) async fn serve(
    ingress: Ingress,
    config: Config,
    node_ports: Option<watch::Receiver<BTreeMap<NodePort, u16>>>,
    hold: PortHold,
    stop: Stop,
) {
    if !BUILT.ingress && node_ports.is_some() {
        tracing::warn!("this node serves no Ingresses or Gateways: its agent was built without the feature `ingress`");
    }
    let is_reachable = BUILT.ingress && node_ports.is_some();
    let kinds: &[Kind] = if is_reachable { &Kind::ALL } else { &MESH_KINDS };
    let mut of_services = node_ports.unwrap_or_else(|| watch::channel(BTreeMap::new()).1);
    let proxy = if BUILT.ingress { Some(Proxy::start(&ingress.switch, config)) } else { None };
    // Dropping it ends the watches.
    let mut watches = JoinSet::new();
    #[expect(clippy::disallowed_methods, reason = "it buffers ordered watches, and drops nothing")]
    let (changed, mut changes) = mpsc::channel(CHANGES_MAX);
    for &kind in kinds {
        watches.spawn(boxed(follow(ingress.feed.clone(), kind, changed.clone())));
    }
    saved::keep_only(&ingress.last_known, kinds);
    let mut has_waited = false;
    let mut first_built = None;
    let mut hold = is_reachable.then_some(hold);
    let mut objects = Objects::default();
    let mut secrets = Secrets::new(ingress.client.clone(), ingress.node.clone(), ingress.last_known.clone());
    let mut selection = ingress.selection.clone();
    let mut opened = proxy.as_ref().map_or_else(|| watch::channel(BTreeMap::new()).1, Proxy::ports);
    let mut due = None;
    let mut note_due = None;
    let mut noting = std::pin::pin!(Fuse::terminated());
    let mut told = BTreeMap::new();
    let mut web_ports = WebPorts { held: true };
    let mut lists = BTreeSet::new();
    loop {
        let at = |due: Option<Instant>| async move {
            match due {
                Some(due) => sleep_until(due).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = stop.stopped() => break,
            Some((kind, event)) = changes.recv() => {
                lists.insert(kind);
                saved::save(&ingress.last_known, kind, &event);
                take(&mut objects, kind, event);
                due.get_or_insert_with(|| Instant::now() + GATHER);
            }
            () = ingress.last_known.waited(), if !has_waited => {
                has_waited = true;
                for &kind in kinds {
                    if !lists.contains(&kind) && let Some(list) = saved::list(&ingress.last_known, kind) {
                        lists.insert(kind);
                        take(&mut objects, kind, Event::Restarted(list));
                    }
                }
                // No Gateway is served without all lists, so Services need not wait for them.
                ingress.switch.change_claims(|claims| claims.set_listeners(objects.port_claims()));
                drop(hold.take());
                due.get_or_insert_with(|| Instant::now() + GATHER);
            }
            () = secrets.changed() => {
                due.get_or_insert_with(|| Instant::now() + GATHER);
            }
            Ok(()) = selection.changed() => {
                due.get_or_insert_with(|| Instant::now() + GATHER);
            }
            // Without all kinds, guards would be missing: strict isolation, or the TLS of a backend.
            () = at(due), if lists.len() == kinds.len() => {
                due = None;
                let listeners = objects.port_claims();
                ingress.switch.change_claims(|claims| claims.set_listeners(listeners));
                drop(hold.take());
                let serves = selection.borrow_and_update().serves();
                let Some(serves) = saved::selection(&ingress.last_known, serves) else { continue };
                // The constant lets the linker drop the code below.
                let Some(proxy) = proxy.as_ref().filter(|_| BUILT.ingress) else {
                    refusal::install(&ingress.switch, objects.build_mesh(&AssumeResolved).table);
                    web_ports.release(&ingress.switch);
                    continue;
                };
                let built = if serves && is_reachable { objects.build(&AssumeResolved) } else { objects.build_mesh(&AssumeResolved) };
                secrets.want(&built);
                let first_serve_by = *first_built.get_or_insert_with(Instant::now) + FIRST_SECRETS_MAX;
                if ingress.switch.is_resuming() && !secrets.are_known() && Instant::now() < first_serve_by {
                    due = Some(Instant::now() + GATHER);
                    continue;
                }
                if WebPorts::PORTS.iter().all(|port| !built.table.listeners.contains_key(port)) {
                    web_ports.release(&ingress.switch);
                }
                proxy.serve(Routes { table: built.table, ..secrets.found() });
            }
            Ok(()) = opened.changed() => {
                let ports = opened.borrow_and_update().clone();
                tell(&ports, &told, ingress.switch.duties());
                told = ports;
                web_ports.release(&ingress.switch);
                note_due = Some(Instant::now());
            }
            Ok(()) = of_services.changed() => note_due = Some(Instant::now()),
            () = at(note_due) => {
                let service_ports = of_service(&of_services.borrow_and_update()).to_string();
                let ingress_ports = shown(&opened.borrow()).to_string();
                let ports = BTreeMap::from([(INGRESS_PORTS, ingress_ports), (SERVICE_PORTS, service_ports)]);
                ingress.host_ports.send_replace(ports.clone());
                note_due = None;
                // Beside the loop: without an uplink the request hangs, and routes must not wait for it.
                noting.set(note(&ingress, ports).fuse());
            }
            Err(()) = &mut noting => note_due = Some(Instant::now() + RETRY),
        }
    }
    drop(watches);
    if let Some(proxy) = proxy {
        proxy.stop().await;
    }
}

/// The ports 80 and 443, which services may have when it is known that no Ingress needs them, or when it has them.
struct WebPorts {
    held: bool,
}

impl WebPorts {
    const PORTS: [Frontend; 2] = [Frontend::tcp(80), Frontend::tcp(443)];

    fn release(&mut self, switch: &Switch) {
        if std::mem::replace(&mut self.held, false) {
            switch.hold_web_ports(false);
        }
    }
}

type Change = (Kind, Event);

/// Watches a kind in the newest version that is served, which changes when its definition is replaced.
async fn follow(feed: Feed, kind: Kind, changed: mpsc::Sender<Change>) {
    let (group, plural) = kind.resource();
    let versions: &[&str] = if group == GROUP { &["v1", "v1beta1", "v1alpha3", "v1alpha2"] } else { &["v1"] };
    loop {
        let mut was_served = false;
        for version in versions {
            let mut objects = feed.watch(&resource_path(group, version, plural, None, None));
            while let Some(event) = objects.next_if_served().await {
                was_served = true;
                if changed.send((kind, event)).await.is_err() {
                    return;
                }
            }
        }
        // A cluster may do without the kinds of the Gateway API.
        if !was_served && changed.send((kind, Event::Restarted(Vec::new()))).await.is_err() {
            return;
        }
        sleep(if was_served { GATHER } else { LOOK_AGAIN }).await;
    }
}

fn take(objects: &mut Objects, kind: Kind, event: Event) {
    let name = |tree: &Tree| ObjectName::new(dhow_api::meta::namespace(tree), dhow_api::meta::name(tree));
    match event {
        Event::Restarted(list) => {
            objects.keep(kind, &list.iter().map(name).collect());
            list.iter().for_each(|tree| objects.put(kind, tree));
        }
        Event::Applied(tree) => objects.put(kind, &tree),
        Event::Deleted(tree) => objects.remove(kind, &name(&tree)),
    }
}

/// Reports the changes of the ports.
fn tell(ports: &BTreeMap<Frontend, PortEvent>, told: &BTreeMap<Frontend, PortEvent>, duties: &Duties) {
    let duty = |port: &Frontend| format!("opening Ingress port {port}");
    for port in told.keys().filter(|port| !matches!(ports.get(*port), Some(PortEvent::Failed(_)))) {
        duties.clear(&duty(port));
    }
    for (port, event) in ports.iter().filter(|(port, event)| told.get(*port) != Some(*event)) {
        match event {
            PortEvent::Open { ips, port: real } if *real == port.port => {
                tracing::info!(%ips, %port, "Ingress is listening")
            }
            PortEvent::Open { ips, port: real } => {
                tracing::warn!(%ips, port = real, instead_of = %port, "Ingress is listening on a different port than clients expect");
            }
            // A Gateway's own address belongs to only some of the nodes.
            PortEvent::Failed(error) if port.address.is_some() => tracing::warn!(error, "{} failed", duty(port)),
            PortEvent::Failed(error) => _ = duties.report(&duty(port), Err::<(), _>(error)),
        }
    }
}

fn of_service(ports: &BTreeMap<NodePort, u16>) -> HostPorts {
    HostPorts(
        ports
            .iter()
            .map(|(port, real)| (Frontend { address: None, port: port.number, proto: port.proto }, *real))
            .collect(),
    )
}

fn shown(ports: &BTreeMap<Frontend, PortEvent>) -> HostPorts {
    let real = |event: &PortEvent| match event {
        PortEvent::Open { port, .. } => *port,
        PortEvent::Failed(_) => 0,
    };
    HostPorts(
        ports
            .iter()
            .map(|(port, event)| (*port, real(event)))
            .filter(|(port, real)| port.address.is_none() || *real != 0)
            .collect(),
    )
}

/// Notes the ports at the node's object, for the status of Ingresses.
async fn note(ingress: &Ingress, ports: BTreeMap<&'static str, String>) -> Result<(), ()> {
    let path = resource_path("", "v1", "nodes", None, Some(ingress.node.as_str()));
    let patch = json!({"metadata": {"annotations": ports}});
    match ingress.client.patch(&path, PatchType::Merge, &patch).await {
        Ok(_) => Ok(()),
        Err(error) => {
            tracing::debug!(error = %Chain(&error), "recording the Ingress ports failed");
            // Not even a failure that comes at once is tried again at once.
            sleep(GATHER).await;
            Err(())
        }
    }
}
