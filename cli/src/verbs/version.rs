//! `dhow version`: prints the client and cluster versions.

use crate::kube::Global;
use crate::output;
use serde_json::json;

/// The version of Kubernetes whose API this program speaks.
const API: &str = "1.36";

/// Which versions, and how they are shown.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Show only the client version, without contacting a cluster
    #[arg(long)]
    client: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let own = env!("CARGO_PKG_VERSION");
    if !args.json {
        output::line(format!("Client: dhow {own} (Kubernetes API {API})"));
    }
    let server = if args.client { None } else { Some(global.session()?.client.get("/version").await?) };
    if args.json {
        let mut versions = json!({"clientVersion": {"version": own, "kubernetes": API}});
        if let Some(server) = server {
            versions["serverVersion"] = server;
        }
        output::line(versions.to_string());
    } else if let Some(server) = server {
        output::line(format!("Server: {}", server["gitVersion"].as_str().unwrap_or("unknown")));
    }
    Ok(())
}
