//! `dhow certificate`: lists the cluster's certificates, and rotates the keys that sign certificates and tokens.

use crate::kube::Global;
use crate::listing::Format;
use crate::output;
use clap::Subcommand;
use dhow_api::meta;
use dhow_cli_core::members;
use http::Method;

/// What to do with certificates.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// List the certificates, which are renewed automatically
    List(Format),
    /// Replace the cluster's CA; the previous one stays trusted until --finish
    RotateCa {
        /// Stop trusting the previous CA
        #[arg(long)]
        finish: bool,
    },
    /// Replace the key that signs service account tokens; the previous one stays valid until --finish
    RotateTokenKey {
        /// Stop accepting tokens of the previous key
        #[arg(long)]
        finish: bool,
    },
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let client = global.session()?.client;
    let (step, message) = match args.action {
        Action::List(format) => {
            let answer = client.get("/dhow/v1/certificates").await?;
            if !format.print_items(meta::list(&answer, "certificates")) {
                output::table(&members::certificate_rows(&answer, dhow_tasks::now()));
            }
            return Ok(());
        }
        Action::RotateCa { finish: false } => (
            "ca/begin",
            "a new CA issues all certificates; replace copied kubeconfigs and users' certificates, then run `dhow \
             certificate rotate-ca --finish`",
        ),
        Action::RotateCa { finish: true } => {
            ("ca/finish", "the previous CA is no longer trusted; make a new backup with `dhow backup`")
        }
        Action::RotateTokenKey { finish: false } => (
            "token-key/begin",
            "a new key signs all tokens; replace long-lived tokens, wait an hour for Pods to get theirs, then run \
             `dhow certificate rotate-token-key --finish`",
        ),
        Action::RotateTokenKey { finish: true } => {
            ("token-key/finish", "tokens of the previous key are no longer accepted")
        }
    };
    client.json(Method::POST, &format!("/dhow/v1/rotation/{step}"), None).await?;
    output::line(message);
    Ok(())
}
