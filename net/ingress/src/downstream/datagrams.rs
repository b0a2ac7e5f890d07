//! Keeps the sockets of UDP listeners in line with the routes.

use crate::proxy::{Config, Event, Routing};
use dhow_mesh::claims::{Server, SocketRequest};
use dhow_mesh::{Backends, Proto};
use dhow_routes::{Frontend, Table};
use dhow_switch::{PortLease, Switch};
use dhow_tasks::boxed;
use dhow_types::IpPair;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The open UDP ports. Dropping a port's tasks closes its sockets.
#[derive(Default)]
pub(crate) struct Datagrams(BTreeMap<Frontend, Port>);

type Port = (Event, JoinSet<()>, Vec<PortLease>);

impl Datagrams {
    /// Opens and closes sockets, and returns the state of each UDP frontend of the table.
    pub(crate) fn reconcile(
        &mut self,
        table: &Table,
        switch: &Switch,
        config: &Config,
        routing: &watch::Receiver<Arc<Routing>>,
    ) -> BTreeMap<Frontend, Event> {
        self.0.retain(|frontend, (event, _, leases)| {
            table.listeners.contains_key(frontend)
                && matches!(event, Event::Open { .. })
                && leases.iter_mut().all(|lease| lease.renew(switch))
        });
        for &frontend in table.listeners.keys().filter(|frontend| frontend.proto == Proto::Udp && !switch.holds_ports())
        {
            self.0.entry(frontend).or_insert_with(|| {
                let mut result = Err(io::Error::other("no port to listen on"));
                for real in config.candidates(frontend) {
                    result = result.or_else(|_| open(switch, frontend, config.ips_of(frontend), real, routing));
                }
                result.unwrap_or_else(|error| (Event::Failed(error.to_string()), JoinSet::new(), Vec::new()))
            });
        }
        self.0.iter().map(|(frontend, (event, ..))| (*frontend, event.clone())).collect()
    }

    /// Closes the ports that have no address of their own.
    pub(crate) async fn close_on_node_address(&mut self) {
        for (_, (_, tasks, _)) in self.0.iter_mut().filter(|(frontend, _)| frontend.address.is_none()) {
            tasks.shutdown().await;
        }
        self.0.retain(|frontend, _| frontend.address.is_some());
    }
}

/// Opens a port on the first address, and on the second one if that is possible.
fn open(
    switch: &Switch,
    frontend: Frontend,
    mut ips: IpPair,
    port: u16,
    routing: &watch::Receiver<Arc<Routing>>,
) -> io::Result<Port> {
    let mut tasks = JoinSet::new();
    let mut leases = Vec::new();
    let mut serve = |ip| -> io::Result<()> {
        let routing = routing.clone();
        let request = SocketRequest { server: Server::Proxy, frontend, socket: SocketAddr::new(ip, port) };
        let bind = |at| switch.serve_udp(at, move |client| choose(&routing.borrow(), frontend, client));
        let (task, lease) = switch.open_port(request, bind)?;
        tasks.spawn(boxed(task));
        leases.push(lease);
        Ok(())
    };
    serve(ips.first)?;
    ips.second = ips.second.filter(|ip| serve(*ip).is_ok());
    Ok((Event::Open { ips, port }, tasks, leases))
}

/// Chooses a backend by a hash of the client's address, so that all of its datagrams reach the same one.
fn choose(routing: &Routing, frontend: Frontend, client: SocketAddr) -> Option<Arc<Backends>> {
    let rule = routing.routes.table.listeners.get(&frontend)?.find_stream("")?;
    let draw = (BuildHasherDefault::<DefaultHasher>::default().hash_one(client) >> 32) as u32;
    Some(routing.upstreams[rule.choose(&http::HeaderMap::new(), draw)?.upstream].backends.clone())
}
