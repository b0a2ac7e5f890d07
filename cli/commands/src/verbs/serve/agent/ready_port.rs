//! A port for readiness probes. Unlike the metrics port, it reveals nothing to Pods that reach it.

use anyhow::Context as _;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// Delay after a failed accept, such as for lack of file descriptors.
const RETRY: Duration = Duration::from_millis(100);

/// Accepts and closes connections until the result is dropped.
pub(super) async fn open(ip: Option<IpAddr>, port: Option<u16>) -> anyhow::Result<JoinSet<()>> {
    let mut task = JoinSet::new();
    if let Some(port) = port {
        let bound = TcpListener::bind((ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), port)).await;
        let listener = bound.with_context(|| format!("listening on --ready-port {port}"))?;
        task.spawn(async move {
            loop {
                if listener.accept().await.is_err() {
                    tokio::time::sleep(RETRY).await;
                }
            }
        });
    }
    Ok(task)
}
