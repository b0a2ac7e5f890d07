//! `dhow run`: runs an image or a Wasm file as a Deployment with a Service, waits for it, and prints its address.
//!
//! Running it again updates both objects. A tag is pinned to its current digest, so that a newer program under the same
//! tag replaces the Pods. With `--job`, [`job`] runs the program once instead.
#![expect(clippy::disallowed_methods, reason = "a client's sockets belong to no node")]

mod extras;
mod job;

use crate::kube::{Global, Session, escape, items};
use crate::output;
use crate::project::image::{Image, repository};
use crate::project::program::runnable;
use crate::project::site;
use crate::verbs::develop::inspect;
use crate::verbs::objects::rollout;
use anyhow::{Context as _, bail};
use dhow_cli_core::run::extras::Extras;
use dhow_cli_core::run::job::Directory;
use dhow_cli_core::run::{Application, RunOptions, StartupState};
use dhow_client::{ClientError, Event, PatchType, resource_path};
use dhow_image::{Reference, SpinApp};
use dhow_runtime_contract::{EntryPoint, HTTP_PORT_DEFAULT};
use dhow_types::ColdSort as _;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};

/// How long a program has to run before it counts as one that goes on.
pub(crate) const SETTLE_TIME: Duration = Duration::from_secs(1);

/// How long a node port may take to open once the pods are available.
const PORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The time between two attempts to connect to it.
const PORT_RETRY: Duration = Duration::from_millis(50);

/// What to run.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The name of the Deployment and the Service; with `--job`, an optional prefix for the Job's name
    #[arg(value_name = "NAME", required_unless_present_any = ["args", "job"])]
    given_name: Option<String>,
    /// The name, from before or after `--`.
    #[arg(skip)]
    name: String,
    /// An image, or a path that is pushed first: a Wasm file such as `./hello.wasm`, or the directory of a Spin
    /// application or a static site
    #[arg(long)]
    image: String,
    /// Set an environment variable; `SPIN_VARIABLE_NAME` sets the variable `name` of a Spin application
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_variable)]
    env: Vec<(String, String)>,
    /// The port that the program listens on and the Service exposes [default: 8080]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// The number of Pods [default: 1]
    #[arg(long)]
    replicas: Option<u32>,
    /// Expose the program only inside the cluster
    #[arg(long)]
    internal: bool,
    /// Do not wait for the Pods to become ready
    #[arg(long)]
    no_wait: bool,
    /// Run the program once as a Job: stream its input and output, exit with its code, and delete the Job. Nothing is
    /// pushed
    #[arg(long, conflicts_with_all = ["port", "replicas", "internal", "no_wait", "host"])]
    job: bool,
    /// Send this folder to the Job, without the files that Git ignores, and bring back the files that changed. The
    /// program sees it under the same path, or at GUEST
    #[arg(long, value_name = "DIR[::GUEST]", value_parser = Directory::parse, requires = "job")]
    dir: Option<Directory>,
    #[command(flatten)]
    extras: extras::Args,
}

pub(crate) async fn run(mut args: Args, global: &Global) -> anyhow::Result<()> {
    check_image(&args.image)?;
    let mut env = args.extras.variables()?;
    env.extend(args.env.iter().cloned());
    if args.job {
        return job::run(args, env, global).await;
    }
    args.name = args.given_name.take().map_or_else(|| args.extras.take_name(), Ok)?;
    let shape = RunOptions { port: args.port, replicas: args.replicas, is_internal: args.internal };
    // A name that the server would refuse is refused before anything is pushed.
    Application::check_name(&args.name)?;
    let extras = args.extras.extras();
    if args.extras.is_dry_run() {
        let image = unpushed_image(&args);
        return args.extras.print(&Application { name: args.name, image, shape, env, restarted_at: None });
    }
    let session = global.session()?;
    extras::check(&session, &args.name, &extras).await?;
    let program = Program::find(&session, &args).await?;
    let application = Application {
        name: args.name.clone(),
        image: program.image.clone(),
        shape,
        env,
        // Whether the registry has something newer under the name is known to the nodes alone.
        restarted_at: (!program.is_pinned).then(|| dhow_tasks::now().to_rfc3339()),
    };
    apply(&session, &application, &extras).await?;
    if args.internal {
        extras::delete_ingress(&session, &args.name).await?;
    } else {
        extras::apply_ingress(&session, &args.name, &extras).await?;
    }
    if args.no_wait {
        return Ok(());
    }
    let deployments = resource_path("apps", "v1", "deployments", Some(&session.namespace), None);
    let success = tokio::select! {
        done = rollout::wait(&session, &deployments, &args.name) => done?,
        failed = failure(&session, &application, &extras) => return Err(failed),
    };
    // A program that is no HTTP component counts as available while it runs, even if it ends at once.
    if program.entry != Some(EntryPoint::Http) {
        let pods = pods_of(&session, &application);
        let loaded = crate::project::rollout::until_loaded(&session, &pods, |pod| extras.are_in(pod));
        tokio::select! {
            failed = failure(&session, &application, &extras) => return Err(failed),
            _ = futures_util::future::join(loaded, tokio::time::sleep(SETTLE_TIME)) => {}
        }
    }
    output::line(success);
    tell_address(&session, &args, program.entry).await?;
    extras::print_hosts(&session, &args.name, &extras).await
}

/// The list of an application's Pods.
fn pods_of(session: &Session, application: &Application) -> String {
    let pods = resource_path("", "v1", "pods", Some(&session.namespace), None);
    format!("{pods}?labelSelector={}", escape(&format!("app={}", application.name)))
}

/// Returns the image for a dry run, which pushes nothing.
fn unpushed_image(Args { name, image, .. }: &Args) -> String {
    if image.starts_with("file://") || !is_pushed(image) {
        return image.clone();
    }
    output::note(format!("a dry run pushes nothing; push the image with `dhow push {image} {name}:latest`"));
    format!("{name}:latest")
}

/// What the pods are to run.
struct Program {
    image: String,
    /// Whether the image's name says which content is meant.
    is_pinned: bool,
    /// How the program is called, if it could be looked at.
    entry: Option<EntryPoint>,
}

impl Program {
    async fn find(session: &Session, args: &Args) -> anyhow::Result<Self> {
        let path = Path::new(&args.image);
        let is_file = args.image.ends_with(".wasm") && !args.image.starts_with("file://");
        if is_file || SpinApp::manifest_at(path).is_some() || site::is_site(path) {
            let mut local = Image::load(path).await?;
            let entry = local.problem.take().map_or(Ok(local.entry), Err)?;
            let pushed = local.push(session, &repository(session, &session.namespace, &args.name).await?).await?;
            // A tag that depends on the content keeps earlier versions available for a rollback.
            let (image, digest) = pushed.split_once('@').context("a pushed image has a digest")?;
            output::line(format!("pushed {image} {digest}"));
            return Ok(Self { image: image.to_owned(), is_pinned: true, entry });
        }
        let others = Self { image: args.image.clone(), is_pinned: false, entry: None };
        if args.image.starts_with("file://")
            || dhow_toolbox::is_image(&args.image)
            || dhow_toolbox::static_server::is_image(&args.image)
        {
            return Ok(others);
        }
        let reference: Reference = args.image.parse()?;
        if reference.registry.is_some() {
            return Ok(Self { is_pinned: reference.digest.is_some(), ..others });
        }
        let (bytes, digest) = inspect::from_cluster(session, &args.image).await.with_context(|| {
            format!(
                "cannot get image `{}` from the cluster's registry; list the images with `dhow image list`",
                args.image
            )
        })?;
        let entry = runnable(&args.image, &bytes)?;
        let image = Reference { digest: Some(digest), ..reference }.to_string();
        Ok(Self { image, is_pinned: true, entry })
    }
}

/// Creates the Deployment and the Service, or changes those that an earlier run has made.
async fn apply(session: &Session, application: &Application, extras: &Extras) -> anyhow::Result<()> {
    let namespace = Some(session.namespace.as_str());
    let name = &application.name;
    // A Deployment that cannot be updated is refused before claims are created for it.
    if let Ok(current) = session.client.get(&resource_path("apps", "v1", "deployments", namespace, Some(name))).await {
        application.deployment_patch(&current)?;
    }
    extras::create_claims(session, extras, output::line).await?;
    for (label, collection, new) in [
        ("deployment.apps", ("apps", "v1", "deployments"), extras.deployment(application)),
        ("service", ("", "v1", "services"), application.service()),
    ] {
        let (group, version, plural) = collection;
        let path = resource_path(group, version, plural, namespace, Some(name));
        let done = match session.client.get(&path).await {
            Err(err) if err.is(404) => {
                session.client.create(&resource_path(group, version, plural, namespace, None), &new).await?;
                "created"
            }
            Err(err) => return Err(err.into()),
            Ok(current) => {
                let patch = if plural == "services" {
                    application.service_patch(&current)
                } else {
                    extras.deployment_patch(application, &current)?
                };
                let changed = session.client.patch(&path, PatchType::Strategic, &patch).await?;
                if changed["metadata"]["resourceVersion"] == current["metadata"]["resourceVersion"] {
                    "unchanged"
                } else {
                    "configured"
                }
            }
        };
        output::line(format!("{label}/{name} {done}"));
    }
    Ok(())
}

/// Resolves when a pod of this application cannot start, with the reason.
async fn failure(session: &Session, application: &Application, extras: &Extras) -> anyhow::Error {
    let mut watcher = session.client.watch(&pods_of(session, application));
    let mut pending = String::new();
    loop {
        let pods = match watcher.next().await {
            Event::Restarted(pods) => pods,
            Event::Applied(pod) => vec![pod],
            Event::Deleted(_) => continue,
        };
        for pod in pods.into_iter().filter(|pod| extras.are_in(pod)) {
            match application.startup_state(&pod) {
                StartupState::Nothing => {}
                StartupState::Waiting(why) => {
                    if pending != why {
                        output::note(format!("waiting: {why}"));
                        pending = why;
                    }
                }
                StartupState::Failure(why) => {
                    let name = &application.name;
                    return anyhow::anyhow!(
                        "{why}\nhint: fix the problem and run the same command again, or clean up with `dhow \
                         delete deployment/{name} service/{name}`"
                    );
                }
            }
        }
    }
}

/// Prints the address at which this machine reaches the program.
async fn tell_address(session: &Session, args: &Args, entry: Option<EntryPoint>) -> anyhow::Result<()> {
    if entry == Some(EntryPoint::Events) {
        output::line(format!("ready: waiting for events; see `dhow logs deployment/{}`", args.name));
        return Ok(());
    }
    let path = resource_path("", "v1", "services", Some(&session.namespace), Some(&args.name));
    let service = session.client.get(&path).await?;
    let port = &service["spec"]["ports"][0];
    let Some(node_port) = port["nodePort"].as_u64().and_then(|port| u16::try_from(port).ok()) else {
        let port = port["port"].as_u64().unwrap_or(HTTP_PORT_DEFAULT.into());
        output::line(format!("ready: {}.{}.svc:{port}, inside the cluster", args.name, session.namespace));
        output::note(format!("from this machine: dhow port-forward service/{} {port}", args.name));
        return Ok(());
    };
    let scheme = if entry == Some(EntryPoint::Command) { "" } else { "http://" };
    let nodes = match addresses(session).await {
        Err(err) if err.is(403) => pod_hosts(session, &args.name).await,
        nodes => nodes?,
    };
    match reachable(&nodes, node_port).await {
        Some(ip) => output::line(format!("ready: {scheme}{}", SocketAddr::new(ip, node_port))),
        None => {
            output::line(format!("ready, on port {node_port} of every node"));
            output::note(format!(
                "no node is reachable from this machine; use `dhow port-forward service/{}`",
                args.name
            ));
        }
    }
    Ok(())
}

/// The nodes' addresses. A node that listens on all of its addresses is reached by that of the API server.
pub(crate) async fn addresses(session: &Session) -> Result<Vec<IpAddr>, ClientError> {
    let nodes = session.client.get("/api/v1/nodes").await?;
    let addresses = items(&nodes).iter().filter_map(|node| node["status"]["addresses"].as_array()).flatten();
    let internal = addresses.filter(|address| address["type"] == "InternalIP");
    Ok(parse_addresses(session, internal.map(|address| &address["address"])))
}

/// Returns the addresses of the nodes that run an application, for a user who may not list nodes.
async fn pod_hosts(session: &Session, name: &str) -> Vec<IpAddr> {
    let pods = resource_path("", "v1", "pods", Some(&session.namespace), None);
    let selector = escape(&format!("app={name}"));
    // The rollout has succeeded. Without an address, only the port is printed.
    let pods = session.client.get(&format!("{pods}?labelSelector={selector}")).await.unwrap_or_default();
    parse_addresses(session, items(&pods).iter().map(|pod| &pod["status"]["hostIP"]))
}

fn parse_addresses<'a>(session: &Session, addresses: impl Iterator<Item = &'a serde_json::Value>) -> Vec<IpAddr> {
    let mut found: Vec<IpAddr> = addresses.filter_map(|address| address.as_str()?.parse().ok()).collect();
    if found.iter().any(IpAddr::is_unspecified) {
        found.retain(|ip| !ip.is_unspecified());
        let server: Option<http::Uri> = session.client.server().parse().ok();
        let host = server.as_ref().and_then(|uri| uri.host()).unwrap_or_default();
        found.extend(host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>());
    }
    found.cold_sort();
    found.dedup();
    found
}

/// The first of these addresses at which the port is open.
async fn reachable(addresses: &[IpAddr], port: u16) -> Option<IpAddr> {
    let attempt = async {
        loop {
            for ip in addresses {
                if is_open((*ip, port).into()).await {
                    return *ip;
                }
            }
            tokio::time::sleep(PORT_RETRY).await;
        }
    };
    tokio::time::timeout(PORT_TIMEOUT, attempt).await.ok()
}

/// Whether somebody listens there. On this machine no connection is made: it would reach the program, and a simple server ends
/// when its client says nothing.
async fn is_open(at: SocketAddr) -> bool {
    match is_taken(at) {
        Some(taken) => taken,
        None => matches!(tokio::time::timeout(PORT_TIMEOUT / 5, TcpStream::connect(at)).await, Ok(Ok(_))),
    }
}

/// Whether a port of this machine has a listener; nothing if the address is not this machine's.
fn is_taken(at: SocketAddr) -> Option<bool> {
    let socket = if at.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }.ok()?;
    // The node can still open the port while this socket has it.
    socket.set_reuseaddr(true).ok()?;
    match socket.bind(at) {
        Ok(()) => Some(false),
        Err(err) if err.kind() == io::ErrorKind::AddrInUse => Some(true),
        Err(_) => None,
    }
}

/// Refuses what is a path, but not one that is pushed: no image begins so.
fn check_image(image: &str) -> anyhow::Result<()> {
    if image.starts_with(['.', '/']) && !is_pushed(image) {
        bail!("`{image}` is neither an image nor a path to a .wasm file, a Spin application or a static site");
    }
    Ok(())
}

fn is_pushed(image: &str) -> bool {
    let path = Path::new(image);
    image.ends_with(".wasm") || SpinApp::manifest_at(path).is_some() || site::is_site(path)
}

fn parse_variable(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_that_is_no_wasm_file_is_refused() {
        for (image, good) in [
            ("./a.wasm", true),
            ("/a/b.wasm", true),
            ("a.wasm", true),
            ("hello:1.0", true),
            ("registry.example/a/b@sha256:0", true),
            ("file:///a/b.txt", true),
            ("./x.yaml", false),
            ("../x", false),
            ("/x/y", false),
            (".", false),
        ] {
            assert_eq!(check_image(image).is_ok(), good, "{image}");
        }
    }

    #[tokio::test]
    async fn an_open_port_is_found_without_a_connection() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let at = listener.local_addr().unwrap();
        assert_eq!(reachable(&[at.ip()], at.port()).await, Some(at.ip()));
        assert_eq!(listener.accept().unwrap_err().kind(), io::ErrorKind::WouldBlock);
        drop(listener);
        assert_eq!(is_taken(at), Some(false));
        assert_eq!(is_taken("192.0.2.1:80".parse().unwrap()), None);
    }
}
