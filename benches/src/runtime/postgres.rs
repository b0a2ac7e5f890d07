//! Measures requests that make one PostgreSQL query each through Spin's interface, and counts the logins they cause.
//!
//! Needs `wrk` and PostgreSQL, and reports if one is missing. It starts its own server.

use super::http::{deploy_container, runs, wrk};
use crate::cluster::Cluster;
use crate::figure;
use dhow_testing::{Server, ServerKind, ServerOptions};
use serde_json::json;

pub(crate) async fn measure(seconds: u32) -> anyhow::Result<()> {
    if !runs("wrk", "--version") {
        println!("SKIPPED: PostgreSQL needs `wrk`");
        return Ok(());
    }
    let options = ServerOptions { config: "log_connections = on", ..ServerOptions::default() };
    let Some(server) = Server::start_with(ServerKind::Postgres, options) else { return Ok(()) };
    let logins = || server.log().matches("connection authorized").count();

    let cluster = Cluster::start_with(&["--allow-loopback-port", &server.port().to_string()])?;
    cluster.dhow(&["push", "tests/guests/sql5.wasm", "sql:1.0"])?;
    let address = format!("postgres://dhow:secret@host.dhow.internal:{}/postgres", server.port());
    let container = json!({
        "name": "sql", "image": "sql:1.0", "ports": [{"containerPort": 8080}],
        "env": [{"name": "DATABASE_URL", "value": address}],
    });
    let port = deploy_container(&cluster, "sql", json!({}), container).await?;

    wrk(port, seconds)?;
    let to_fill = logins();
    let load = wrk(port, seconds)?;
    let rate = format!("{:.0} requests/s, p99 {:.1} ms", load.rate, load.p99_ms);
    figure("one PostgreSQL query, an instance per request", rate);
    figure("logins while the pools filled (32 clients, 2 replicas)", to_fill);
    let requests = load.rate * f64::from(seconds);
    figure("logins after that", format!("{} in about {requests:.0} requests", logins() - to_fill));
    Ok(())
}
