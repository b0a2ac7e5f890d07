//! Connects to the current cluster, starts the default one if it is not running, and recognizes local clusters.
#![expect(clippy::disallowed_methods, reason = "a client's sockets belong to no node")]

use crate::kube::{Global, Session, items, name_of};
use crate::verbs::serve::background;
use crate::{command, config_file, output, paths};
use anyhow::Context as _;
use std::net::{IpAddr, TcpListener, UdpSocket};
use std::path::PathBuf;

/// The default address of `dhow up`. If it is taken, the cluster gets a free port.
const BIND: &str = "127.0.0.1:6443";

/// The default threshold of 5% would stop all Pods on a developer's disk that still has many gigabytes free.
const EVICTION: &str = "memory.available<100Mi,nodefs.available<1Gi";

/// Returns a session with the current cluster, after [`start`].
pub(crate) async fn connect(global: &Global) -> anyhow::Result<Session> {
    start(global).await?;
    let session = global.session()?;
    session.client.get("/version").await?;
    Ok(session)
}

/// Starts the cluster of the default data directory in the background, unless it is running or the user has selected
/// another kubeconfig. Returns `true` if it was started.
pub(crate) async fn start(global: &Global) -> anyhow::Result<bool> {
    let selected = selected_kubeconfig(global);
    let Ok(data_dir) = paths::data_dir() else { return Ok(false) };
    if selected.is_some_and(|path| path != paths::kubeconfig(&data_dir)) || background::owner(&data_dir)?.is_some() {
        return Ok(false);
    }
    let has_address = crate::verbs::serve::server::address::Address::load(&data_dir)?.is_some();
    let bind = if TcpListener::bind(BIND).is_ok() { BIND } else { "127.0.0.1:0" };
    // These are only defaults, and a flag would override the configuration file.
    let file = config_file::parse(&command::with_short_help, &["dhow", "up"].map(Into::into));
    let file = file.map_err(|err| anyhow::anyhow!("{}", err.to_string().trim_start_matches("error: ").trim_end()))?;
    let defaults = [("bind", bind), ("eviction-hard", EVICTION)]
        .into_iter()
        .filter(|(key, _)| !(file.sets(key) || (*key == "bind" && has_address)));
    let flags = defaults.map(|(key, value)| format!("--{key}={value}").into());
    background::spawn(&data_dir, std::iter::once("up".into()).chain(flags)).await?;
    output::note(format!("started a local cluster in {}", data_dir.display()));
    Ok(true)
}

/// Returns the kubeconfig that the flag or the variable names, or kubectl's for a context that is not Dhow's own.
pub(crate) fn selected_kubeconfig(global: &Global) -> Option<PathBuf> {
    let from_env = || std::env::var_os("KUBECONFIG").filter(|value| !value.is_empty()).map(Into::into);
    let of_context = || global.context.as_ref().filter(|name| *name != "dhow").map(|_| ".kube/config".into());
    global.kubeconfig.clone().or_else(from_env).or_else(of_context)
}

/// Returns the reason for which the cluster is not local. The nodes are checked too, because a tunnel makes a remote
/// API server look local.
pub(crate) async fn remoteness(session: &Session) -> anyhow::Result<Option<String>> {
    let is_own = |ip: IpAddr| UdpSocket::bind((ip, 0)).is_ok();
    let server: http::Uri = session.client.server().parse().context("parsing the server's URL")?;
    let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
    if host != "localhost" && !host.parse().is_ok_and(is_own) {
        return Ok(Some(format!("its API server is `{host}`")));
    }
    let nodes = match session.client.get("/api/v1/nodes").await {
        Err(err) if err.is(403) => return Ok(Some("you may not list its nodes".to_owned())),
        nodes => nodes?,
    };
    let remote = items(&nodes).iter().find(|node| {
        let addresses = node["status"]["addresses"].as_array().into_iter().flatten();
        !addresses.filter_map(|address| address["address"].as_str()?.parse().ok()).any(is_own)
    });
    Ok(remote.map(|node| format!("its node `{}` is another machine", name_of(node))))
}
