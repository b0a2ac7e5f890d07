//! Recognizes a cluster that runs on this machine.
#![expect(clippy::disallowed_methods, reason = "a client's sockets belong to no node")]

use crate::kube::{Global, Session, items, name_of};
use anyhow::Context as _;
use std::net::{IpAddr, UdpSocket};
use std::path::PathBuf;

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
