//! `dhow version`: prints the client and cluster versions.

use crate::kube::Global;
use crate::listing::Format;
use crate::output;
use serde_json::json;

/// The version of Kubernetes whose API this program speaks.
const API: &str = "1.37";

/// Which versions, and how they are shown.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Show only the client version, without contacting a cluster
    #[arg(long)]
    client: bool,
    #[command(flatten)]
    format: Format,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let own = env!("CARGO_PKG_VERSION");
    let commit = dhow_metrics::process::commit().unwrap_or_default();
    if !args.format.is_set() {
        output::line(format!("Client: dhow {own} (Kubernetes API {API}){}", suffix(commit)));
    }
    let server = if args.client { None } else { Some(global.session()?.client.get("/version").await?) };
    let mut versions = json!({"clientVersion": {"version": own, "kubernetes": API, "gitCommit": commit}});
    if let Some(server) = &server {
        versions["serverVersion"] = server.clone();
    }
    if !args.format.print_record(&versions)
        && let Some(server) = server
    {
        let version = server["gitVersion"].as_str().unwrap_or("unknown");
        output::line(format!("Server: {version}{}", suffix(server["gitCommit"].as_str().unwrap_or_default())));
    }
    Ok(())
}

/// Formats a commit for the end of a line, where it moves no field that scripts read.
fn suffix(commit: &str) -> String {
    if commit.is_empty() { String::new() } else { format!(" commit {commit}") }
}
