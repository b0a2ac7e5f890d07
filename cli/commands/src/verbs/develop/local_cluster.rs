//! Starts the default cluster in the background for commands that need one.
#![expect(clippy::disallowed_methods, reason = "a client's sockets belong to no node")]

use crate::kube::{Global, Session};
use crate::project::local::selected_kubeconfig;
use crate::verbs::serve::background;
use crate::verbs::serve::server::address::Address;
use crate::{command, config_file, output, paths};
use std::net::TcpListener;

/// The default address of `dhow up`. If it is taken, the cluster gets a free port.
const BIND: &str = "127.0.0.1:6443";

/// The default threshold of 5% would stop all Pods on a developer's disk that still has many gigabytes free.
const EVICTION: &str = "memory.available<100Mi,nodefs.available<1Gi";

/// Returns a session with the current cluster, after [`start`].
pub(super) async fn connect(global: &Global) -> anyhow::Result<Session> {
    start(global).await?;
    let session = global.session()?;
    session.client.get("/version").await?;
    Ok(session)
}

/// Starts the cluster of the default data directory in the background, unless it is running or the user has selected
/// another kubeconfig. Returns `true` if it was started.
pub(super) async fn start(global: &Global) -> anyhow::Result<bool> {
    let selected = selected_kubeconfig(global);
    let Ok(data_dir) = paths::data_dir() else { return Ok(false) };
    if selected.is_some_and(|path| path != paths::kubeconfig(&data_dir)) || background::owner(&data_dir)?.is_some() {
        return Ok(false);
    }
    let has_address = Address::load(&data_dir)?.is_some();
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
