//! A stand-in for the images of the Gateway API conformance tests: `echo-basic`, `echo-advanced` and CoreDNS.
//!
//! The arguments and environment variables in the tests' manifests select the server.

mod client;
mod grpc;
mod mesh;
mod serve;
mod tcp;
mod udp;
mod web;

use std::{env, io};

fn main() -> io::Result<()> {
    let args: Vec<String> = env::args().collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    if let Some(at) = args.iter().position(|arg| arg == "client") {
        return runtime.block_on(client::run(&args[at + 1..]));
    }
    let is_set = |name| !variable(name).is_empty();
    if args.iter().any(|arg| arg == "-conf") {
        return udp::serve_dns();
    }
    if is_set("UDP_ECHO_SERVER") {
        return udp::serve_echo();
    }
    runtime.block_on(async {
        if args.len() > 1 {
            mesh::start(&args[1..]).await?;
        } else if is_set("GRPC_ECHO_SERVER") {
            grpc::start().await?;
        } else if is_set("TCP_ECHO_SERVER") {
            tcp::start().await?;
        } else {
            web::start().await?;
        }
        std::future::pending().await
    })
}

/// Reads an environment variable; an unset one is empty.
fn variable(name: &str) -> String {
    env::var(name).unwrap_or_default()
}

/// Reads a port from an environment variable.
fn port(name: &str, default: u16) -> u16 {
    variable(name).parse().unwrap_or(default)
}

/// The Pod's identity, by which the tests tell backends apart.
fn identity() -> serde_json::Value {
    serde_json::json!({
        "namespace": variable("NAMESPACE"), "pod": variable("POD_NAME"),
        "ingress": variable("INGRESS_NAME"), "service": variable("SERVICE_NAME"),
    })
}
