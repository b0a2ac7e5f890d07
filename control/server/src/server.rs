//! The handle of a running control node, for the binary and for tests.

mod background;
mod clock_wait;
mod dropped_addresses;
mod founding;
mod joining;
mod keys;
mod member_store;
mod membership_file;
mod restored_updates;
mod restored_volumes;
mod sockets;
mod start;
mod wiring;

use crate::config::Config;
use crate::error::ServerError;
use crate::membership::members::{self, TokenFor};
use crate::membership::{follow, kubeconfig};
use crate::pki::certs;
use crate::router::App;

use dhow_pki::Identity;
use dhow_quic::Endpoint;
use dhow_store::Replica;
use dhow_tasks::Tasks;
use futures_util::future::BoxFuture;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch as latest;

/// How long requests and nodes get to end.
const STOP_DEADLINE: Duration = Duration::from_secs(8);

pub struct Server {
    pub(crate) app: Arc<App>,
    pub(crate) bound: SocketAddr,
    pub(crate) admin: Identity,
    pub(crate) ca_pem: String,
    pub(crate) kubeconfig: latest::Receiver<String>,
    pub(crate) set_aside: Option<PathBuf>,
    pub(crate) has_defaults: bool,
    pub(crate) endpoint: Endpoint,
    /// Connections and requests; ended first.
    pub(crate) tasks: Tasks,
    pub(crate) background: Tasks,
    /// Links to nodes and to other control nodes; ended last, for a store that closes hands its lead over.
    pub(crate) links: Tasks,
}

impl Server {
    /// Opens the store, makes or loads the cluster's CA or joins a cluster, binds the sockets, and starts serving.
    // Boxed, because a future is compiled in the crate that polls it: the caller would compile the whole server.
    #[inline(never)]
    pub fn start(config: Config) -> BoxFuture<'static, Result<Server, ServerError>> {
        Box::pin(start::start(config))
    }

    /// `https://ip:port`, as clients on this host reach it.
    pub fn url(&self) -> String {
        kubeconfig::local_url(self.bound)
    }

    /// The address that TCP and UDP are bound to.
    pub fn local_addr(&self) -> SocketAddr {
        self.bound
    }

    /// What this control node is called among the others.
    pub fn name(&self) -> &str {
        &self.app.membership.member.name
    }

    /// Waits until this control node has learnt that it was removed from its cluster: there is nothing left for it to
    /// do, and the error says what to do next.
    pub fn removed(&self) -> BoxFuture<'_, ServerError> {
        Box::pin(async move {
            follow::until_removed(&self.app.membership).await;
            self.app.membership.removed()
        })
    }

    /// Waits until this control node cannot go on: it was removed, its cluster was replaced, or its store has failed. Its
    /// process should end with the error, which says what to do.
    pub fn ended(&self) -> BoxFuture<'_, ServerError> {
        Box::pin(async move {
            tokio::select! {
                removed = self.removed() => removed,
                superseded = self.app.membership.until_superseded() => superseded,
                failure = self.app.store.replica.failed() => self.app.membership.failed(failure),
            }
        })
    }

    /// The reason, if this control node cannot serve current data.
    pub fn outage(&self) -> Option<String> {
        self.app.store.health.outage.borrow().clone()
    }

    /// Returns the record of failing duties that this control node's status shows.
    pub fn duties(&self) -> &dhow_tasks::Duties {
        &self.app.store.health.duties
    }

    /// Where the data is that was here before, if this start found it damaged and joined anew. Nothing of it is used.
    pub fn set_aside(&self) -> Option<&Path> {
        self.set_aside.as_deref()
    }

    /// The CAs that the cluster trusted when this control node started.
    pub fn ca_pem(&self) -> &str {
        &self.ca_pem
    }

    /// The administrator's certificate and key (group `system:masters`).
    pub fn admin_identity(&self) -> &Identity {
        &self.admin
    }

    /// A kubeconfig for the administrator (group `system:masters`): this control node first, the others to fall back
    /// on.
    pub fn admin_kubeconfig(&self) -> String {
        self.kubeconfig.borrow().clone()
    }

    /// The same, and every newer one: when control nodes come or go, and when the administrator's certificate was
    /// renewed. Whoever has written it to a file writes it again.
    pub fn kubeconfigs(&self) -> latest::Receiver<String> {
        self.kubeconfig.clone()
    }

    /// A certificate for a node that lives in this process. When it first connects, it takes over the name.
    pub fn issue_node_identity(&self, name: &str) -> Result<Identity, ServerError> {
        let identity = self.app.certs.issue_node(name, &self.app.holders.local_key(name)?)?;
        let store = self.app.store.clone();
        let cert_pem = identity.cert_pem.clone();
        let name = name.to_owned();
        self.background.spawn("record of a certificate", async move { certs::record(&store, &cert_pem, &name).await });
        Ok(identity)
    }

    /// Whether this control node has created the cluster, or was restored or recovered as its first.
    pub fn is_founder(&self) -> bool {
        self.app.membership.member.id == crate::membership::member::FOUNDER
    }

    /// Whether the cluster had safe defaults when this control node started.
    pub fn has_defaults(&self) -> bool {
        self.has_defaults
    }

    /// A new join token, as text for `dhow agent --token`; valid for a day.
    pub fn create_join_token(&self) -> BoxFuture<'_, Result<String, ServerError>> {
        Box::pin(async move { Ok(members::create_token(&self.app.membership, TokenFor::Agents).await?.to_string()) })
    }

    /// A new token, as text for `dhow server --join … --token`; valid for a day. With a name it is good for that
    /// control node alone, and once.
    pub fn create_member_token<'a>(&'a self, name: Option<&'a str>) -> BoxFuture<'a, Result<String, ServerError>> {
        Box::pin(
            async move { Ok(members::create_token(&self.app.membership, TokenFor::Member(name)).await?.to_string()) },
        )
    }

    /// The store of this member, for those who embed the server or measure it.
    pub fn replica(&self) -> &Replica {
        &self.app.store.replica
    }

    /// Stops in order: no new connections, watches end, requests drain, controllers rest, the store hands its lead over
    /// and closes, the links end, the audit log is flushed.
    pub fn stop(self) -> BoxFuture<'static, ()> {
        Box::pin(self.stop_in_order())
    }

    async fn stop_in_order(self) {
        let Server { app, endpoint, tasks, background, links, .. } = self;
        tasks.stop(STOP_DEADLINE).await;
        background.stop(STOP_DEADLINE).await;
        let replica = app.store.replica.clone();
        let _thread = app.membership.links.thread().clone();
        let audit = app.audit.clone();
        drop(app);
        replica.close().await;
        links.stop(STOP_DEADLINE).await;
        if let Some(audit) = audit {
            audit.close(STOP_DEADLINE).await;
        }
        endpoint.close();
        endpoint.drained().await;
    }
}
