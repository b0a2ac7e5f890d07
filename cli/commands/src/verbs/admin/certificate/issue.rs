//! `dhow certificate issue`: requests and approves a user's certificate, and prints a kubeconfig with it.

use crate::output;
use anyhow::{Context as _, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_api::{Tree, meta};
use dhow_client::Client;
use serde_json::json;
use std::time::Duration;

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const CA: &str = "/api/v1/namespaces/kube-system/configmaps/kube-root-ca.crt";
/// The longest wait for the signer, and the interval of the checks.
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(100);

#[derive(clap::Args)]
pub(super) struct Args {
    /// The user's name, as role bindings give it
    #[arg(value_parser = parse_name)]
    user: String,
    /// Make the user a member of this group
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    group: Option<String>,
    /// Lifetime of the certificate in hours, at most a year
    #[arg(long, default_value_t = 720, value_parser = clap::value_parser!(u32).range(1..=8760))]
    hours: u32,
}

fn parse_name(name: &str) -> Result<String, &'static str> {
    if name.is_empty() || name.starts_with("system:") || name == "kubernetes-admin" {
        return Err("expected a name other than `kubernetes-admin` and those that start with `system:`");
    }
    Ok(name.to_owned())
}

pub(super) async fn run(args: &Args, client: &Client, namespace: &str) -> anyhow::Result<()> {
    let ca = client.get(CA).await.context("reading the cluster's CA")?;
    let key = dhow_pki::new_key()?;
    let certificate =
        sign(args, client, &key).await.with_context(|| format!("issuing a certificate for `{}`", args.user))?;
    let servers: Vec<&str> =
        std::iter::once(client.server()).chain(client.other_servers().iter().map(String::as_str)).collect();
    let kubeconfig = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "dhow",
        "clusters": [{"name": "dhow", "cluster": {
            "server": client.server(),
            "certificate-authority-data": STANDARD.encode(ca["data"]["ca.crt"].as_str().unwrap_or_default()),
            "extensions": [{"name": "dhow.dev/servers", "extension": {"servers": servers}}],
        }}],
        "users": [{"name": args.user, "user": {
            "client-certificate-data": certificate,
            "client-key-data": STANDARD.encode(dhow_pki::sec1_pem(&key).as_ref().unwrap_or(&key)),
        }}],
        "contexts": [{"name": "dhow", "context": {"cluster": "dhow", "user": args.user, "namespace": namespace}}],
    });
    // JSON is a kubeconfig too, and needs no quoting rules.
    serde_json::to_string_pretty(&kubeconfig)?.lines().for_each(output::line);
    Ok(())
}

/// Returns the certificate in Base64. The API decides who may approve it, and which names are reserved.
async fn sign(args: &Args, client: &Client, key: &str) -> anyhow::Result<String> {
    let request = json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"generateName": "user-"},
        "spec": {
            "request": STANDARD.encode(dhow_pki::csr_in_group(key, &args.user, args.group.as_deref())?),
            "signerName": "kubernetes.io/kube-apiserver-client", "expirationSeconds": args.hours * 3600, "usages": ["client auth"],
        },
    });
    let mut request = client.create(REQUESTS, &request).await?;
    let path = format!("{REQUESTS}/{}", meta::name(&request));
    request["status"] =
        json!({"conditions": [{"type": "Approved", "status": "True", "reason": "DhowCertificateIssue"}]});
    client.update(&format!("{path}/approval"), &request).await?;
    let signed = async {
        loop {
            let request = client.get(&path).await?;
            let is_failure = |condition: &&Tree| condition["type"] == "Failed";
            if let Some(failure) = meta::list(&request, "status.conditions").iter().find(is_failure) {
                bail!("{}", meta::text(failure, "message"));
            }
            if let Some(certificate) = request["status"]["certificate"].as_str() {
                return Ok(certificate.to_owned());
            }
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::time::timeout(TIMEOUT, signed).await.context("the request was approved, but not signed in time")?
}
