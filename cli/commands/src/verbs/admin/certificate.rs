//! `dhow certificate`: issues, lists and revokes certificates, and rotates the keys that sign certificates and tokens.

mod issue;

use crate::kube::{Global, Session};
use crate::listing::Format;
use crate::output;
use anyhow::{Context as _, bail};
use clap::Subcommand;
use dhow_api::meta;
use dhow_cli_core::members;
use dhow_client::{Client, Config};
use http::Method;
use serde_json::json;
use std::path::{Path, PathBuf};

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
    /// Issue a certificate for a user, and print a kubeconfig with it for the current namespace
    Issue(issue::Args),
    /// Revoke the certificate of a user or administrator, and end its connections
    Revoke {
        /// The certificate, or a kubeconfig whose current context uses it
        #[arg(required_unless_present = "name", conflicts_with = "name")]
        file: Option<PathBuf>,
        /// Revoke all certificates that this user has got so far; `kubernetes-admin` for those of administrators
        #[arg(long, value_name = "USER")]
        name: Option<String>,
    },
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
    let Session { client, namespace, .. } = global.session()?;
    let (step, message) = match args.action {
        Action::List(format) => {
            let answer = client.get("/dhow/v1/certificates").await?;
            if !format.print_items(meta::list(&answer, "certificates")) {
                output::table(&members::certificate_rows(&answer, dhow_tasks::now()));
            }
            return Ok(());
        }
        Action::Issue(args) => return issue::run(&args, &client, &namespace).await,
        Action::Revoke { file, name } => return revoke(&client, file.as_deref(), name).await,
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

async fn revoke(client: &Client, file: Option<&Path>, name: Option<String>) -> anyhow::Result<()> {
    let request = match file {
        Some(file) => json!({"certificate": certificate_in(file)?}),
        None => json!({"name": name}),
    };
    let answer = match client.create("/dhow/v1/certificates/revoke", &request).await {
        Err(err) if err.is(404) => bail!("this control node cannot revoke certificates: upgrade all control nodes"),
        answer => answer?,
    };
    // Such a control node can also renew an administrator's certificate.
    let doubts = members::unconfirmed(&answer);
    if !doubts.is_empty() {
        bail!("the revocation is stored, but {}\nhint: run the command again when that is fixed", doubts.join("; "));
    }
    let name = meta::text(&answer, "name");
    output::line(match file {
        Some(_) => format!("revoked a certificate of \"{name}\""),
        None => format!("revoked all certificates that \"{name}\" has got so far"),
    });
    if name == "kubernetes-admin" {
        output::note(
            "a control node that used a revoked certificate replaces it in its own kubeconfig; copy that again",
        );
    }
    Ok(())
}

/// Returns the first certificate in a PEM file, without any key beside it, or the client certificate of a kubeconfig.
fn certificate_in(file: &Path) -> anyhow::Result<String> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let what = || format!("reading a PEM certificate or a kubeconfig from `{}`", file.display());
    let mut text = dhow_files::read_user_text(file).with_context(what)?;
    // The kubeconfig's parser would quote a private key in its error.
    if !text.contains("-----BEGIN ") {
        text = Config::from_kubeconfig(file).with_context(what)?.identity.map(|it| it.cert_pem).unwrap_or_default();
    }
    let body = text.split_once(BEGIN).and_then(|(_, rest)| rest.split_once(END));
    let (body, _) = body.with_context(|| format!("`{}` has no client certificate", file.display()))?;
    Ok(format!("{BEGIN}{body}{END}\n"))
}
