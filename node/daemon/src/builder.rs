//! The builder: it joins a cluster, starts a node, and runs it until its program ends.
//!
//! `setters` has the settings, `name` derives a name from the machine, and `compat` is the API of 0.1 to 0.6.

mod compat;
mod name;
mod setters;

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::signal::unix::{SignalKind, signal};

use crate::address::{address_of_interface, address_of_node};
use crate::code::compiler::{self, Limits};
use crate::config::member::{Member, TokenSource};
use crate::config::settings::{Addresses, Settings};
use crate::config::{Compile, parse_label};
use crate::error::NodeError;
use crate::node::{self, Node, SHUTDOWN_GRACE};
use crate::update::firmware::Firmware;

/// Configures and runs a node. Its defaults are those of `dhow agent`.
///
/// The [front page](crate) has an example.
#[must_use = "a builder does nothing until it is run"]
pub struct Builder {
    server: String,
    name: String,
    /// Set if the node needs no join.
    member: Option<Member>,
    address: Address,
    ports: Ports,
    compile: CompileChoice,
    grace: Duration,
    firmware: Option<Firmware>,
    on_start: Option<OnStart>,
    settings: Settings,
}

type OnStart = Box<dyn FnOnce(&Node) + Send>;

/// The choice of the address on which a node serves.
enum Address {
    Automatic,
    OfInterface(String),
    Fixed(IpAddr),
    /// Also decides the ports.
    Complete(Addresses),
}

/// The ports of the machine that a node opens for its Pods.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ports {
    All,
    OnlyHost,
    None,
}

enum CompileChoice {
    /// A child process if the program can be one, and otherwise a control node.
    Child(Limits),
    Fixed(Compile),
}

/// The reason for which [`Builder::run`] has stopped its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stopped {
    /// The future `shutdown` has completed.
    Shutdown,
    /// The program must start again, by a reboot or through its service manager. This occurs only with
    /// [`Builder::firmware`]: after a version was installed or taken back, and after `dhow fleet restart`.
    Restart,
}

impl Builder {
    /// Creates the builder of a node in the cluster at `server` (`https://HOST:PORT`).
    ///
    /// The node keeps its identity, images, volumes and logs in `data_dir`. Only one node can use it at a time.
    pub fn new(server: impl Into<String>, data_dir: impl Into<PathBuf>) -> Self {
        Self {
            server: server.into(),
            name: "{hostname}".to_owned(),
            member: None,
            address: Address::Automatic,
            ports: Ports::All,
            compile: CompileChoice::Child(Limits::default()),
            grace: SHUTDOWN_GRACE,
            firmware: None,
            on_start: None,
            settings: Settings::new(data_dir.into()),
        }
    }

    /// Runs the node on the current Tokio runtime until `shutdown` completes, and then stops it in order.
    ///
    /// The first run joins the cluster, and waits without a time limit for the network and for the device's approval.
    /// Later runs need no network: the node runs its saved Pods until a control node is reachable. Dropping the future
    /// kills the Pods' containers, as dropping a [`Node`] does.
    ///
    /// # Errors
    ///
    /// Fails if [`start`](Self::start) does. If the cluster revokes the node, as `dhow node remove` does, the node
    /// stops in order and this returns [`NodeError::Revoked`].
    pub fn run<'a>(self, shutdown: impl Future + Send + 'a) -> BoxFuture<'a, Result<Stopped, NodeError>> {
        self.run_until(Box::pin(shutdown.map(|_| Stopped::Shutdown)))
    }

    // Not generic, because a future is compiled in the crate that instantiates it.
    #[inline(never)]
    fn run_until(mut self, shutdown: BoxFuture<'_, Stopped>) -> BoxFuture<'_, Result<Stopped, NodeError>> {
        Box::pin(async move {
            let Some(firmware) = self.firmware.take() else { return self.serve(shutdown).await };
            self.settings.labels.insert(dhow_fleet::FIRMWARE_LABEL.to_owned(), firmware.name().to_owned());
            let (mut installation, link, updates) = firmware.open(&self.settings.data_dir).await?;
            if link.must_stop() {
                return Ok(Stopped::Restart);
            }
            self.settings.updates = updates;
            let end = async {
                tokio::select! {
                    biased;
                    stopped = shutdown => stopped,
                    () = link.replaced() => Stopped::Restart,
                }
            };
            let serve = async {
                match self.serve(Box::pin(end)).await {
                    Err(error @ NodeError::Revoked(_)) => Err(error),
                    Err(error) if link.fail_trial(&error).await => Ok(Stopped::Restart),
                    result => result,
                }
            };
            tokio::select! {
                result = serve => result,
                never = installation.follow() => match never {},
            }
        })
    }

    async fn serve(self, mut end: BoxFuture<'_, Stopped>) -> Result<Stopped, NodeError> {
        let grace = self.grace;
        let node = tokio::select! {
            biased;
            stopped = &mut end => return Ok(stopped),
            started = self.start() => started?,
        };
        let result = tokio::select! {
            stopped = end => Ok(stopped),
            why = node.revoked() => Err(NodeError::Revoked(why)),
        };
        node.stop_containers(grace).await;
        node.stop_now().await;
        result
    }

    /// Joins the cluster as [`run`](Self::run) does, and returns the running node. The caller must then watch
    /// [`Node::revoked`], and call [`Node::stop`].
    ///
    /// # Errors
    ///
    /// Fails if a setting is invalid, the cluster refuses the token, or the data directory or a socket cannot be opened.
    // Boxed, because a future is compiled in the crate that polls it: the caller would compile the whole agent.
    #[inline(never)]
    pub fn start(self) -> BoxFuture<'static, Result<Node, NodeError>> {
        if !dhow_heap::is_installed() {
            tracing::warn!(
                "handles and buffers do not count toward memory limits; make `dhow_node::Allocator` the global allocator"
            );
        }
        Box::pin(async move {
            let Self { server, name, member, address, ports, compile, grace: _, firmware, on_start, mut settings } =
                self;
            if firmware.is_some() {
                return Err(NodeError::Setting("a node with firmware needs `Builder::run`, not `start`".to_owned()));
            }
            settings.compile = match compile {
                CompileChoice::Child(limits) if compiler::is_enabled() => Compile::Here(limits.compiler()),
                CompileChoice::Child(_) => Compile::ControlNode,
                CompileChoice::Fixed(compile) => compile,
            };
            // A mistake is reported before the wait for the cluster.
            node::check(&settings)?;
            let member = match member {
                Some(member) => member,
                None => {
                    check_labels(&settings)?;
                    let name = name::choose(&name, &settings.data_dir)?;
                    Member::join(&server, &settings.token, &name, &settings.data_dir).await?
                }
            };
            let addresses = match address {
                Address::Automatic => ports.on(address_of_node(&server, &settings.data_dir).await),
                Address::OfInterface(name) => ports.on(address_of_interface(&name, &settings.data_dir).await),
                Address::Fixed(ip) => Addresses { move_ports: false, ..ports.on(ip) },
                Address::Complete(addresses) => addresses,
            };
            let node = node::start(member, addresses, settings).await?;
            if let Some(on_start) = on_start {
                on_start(&node);
            }
            Ok(node)
        })
    }

    /// For a starter's probe: returns whether this binary reaches a control node as this node. It starts nothing.
    #[doc(hidden)]
    pub fn probe(self) -> BoxFuture<'static, Result<bool, NodeError>> {
        Box::pin(async move {
            let data_dir = &self.settings.data_dir;
            let name = name::choose(&self.name, data_dir)?;
            let member = Member::join(&self.server, &TokenSource::None, &name, data_dir).await?;
            Ok(node::probe(&member, data_dir).await)
        })
    }
}

impl Ports {
    fn on(self, ip: IpAddr) -> Addresses {
        Addresses {
            node_ip: ip,
            node_port_ip: (self == Self::All).then_some(ip),
            host_port_ip: (self != Self::None).then_some(ip),
            move_ports: true,
        }
    }
}

fn check_labels(settings: &Settings) -> Result<(), NodeError> {
    for (key, value) in &settings.labels {
        let label = format!("{key}={value}");
        parse_label(&label).map_err(|why| NodeError::Setting(format!("the label `{label}` is invalid: {why}")))?;
    }
    Ok(())
}

/// Returns a future for [`Builder::run`] that completes at `SIGTERM` or `SIGINT`.
///
/// From this call on, these signals no longer end the process. The node itself handles no signals.
///
/// # Errors
///
/// Fails if the handlers cannot be installed.
///
/// # Panics
///
/// Panics outside a Tokio runtime.
pub fn termination() -> io::Result<impl Future<Output = ()> + Send> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_mistake_is_reported_before_the_join() {
        let dir = tempfile::tempdir().unwrap();
        // Without a token, the join fails before it connects.
        let builder = || Builder::new("https://127.0.0.1:0", dir.path()).name("n");
        let counted = dhow_engine::HostInterface::new("a:b/c").resource("cpu", 1);
        for (builder, part) in [
            (builder(), "it needs a token"),
            (builder().token_file(dir.path().join("absent")), "cannot read the join token"),
            (builder().name("{colour}"), "unknown placeholder `colour`"),
            (builder().label("a b", "c"), "the label `a b=c` is invalid"),
            (builder().interface(counted), "not a valid resource name"),
            (builder().proxy_address(([0; 4], 0).into()), "not a loopback address"),
        ] {
            let error = builder.run(std::future::pending::<()>()).await.unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
        assert_eq!(builder().run(async {}).await.unwrap(), Stopped::Shutdown);
    }
}
