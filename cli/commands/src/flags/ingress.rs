//! The options of a node's proxy for Ingresses and Gateways.

use anyhow::Context as _;
use dhow_node::{AccessLog, Cidr, Hsts, IngressSettings};
use std::path::PathBuf;

/// The same for `dhow up` and `dhow agent`.
#[derive(clap::Args)]
pub(crate) struct IngressArgs {
    /// Believe X-Forwarded-For, X-Forwarded-Proto and X-Forwarded-Port from load balancers in these ranges
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    ingress_trusted_proxies: Vec<Cidr>,
    /// Require a PROXY protocol header (version 1 or 2) from load balancers in these ranges
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    ingress_proxy_protocol: Vec<Cidr>,
    /// Add Strict-Transport-Security with this value to HTTPS responses, e.g. "max-age=31536000; includeSubDomains"
    #[arg(long, value_name = "VALUE")]
    ingress_hsts: Option<Hsts>,
    /// Append a line of JSON to this file for each request to an Ingress or Gateway; - is standard output
    #[arg(long, value_name = "FILE")]
    ingress_access_log: Option<PathBuf>,
}

impl IngressArgs {
    /// Opens the access log, if there is one.
    pub(crate) fn settings(&self) -> anyhow::Result<IngressSettings> {
        let open = |path: &PathBuf| {
            AccessLog::open(path).with_context(|| format!("opening the access log `{}`", path.display()))
        };
        Ok(IngressSettings {
            trusted_proxies: self.ingress_trusted_proxies.clone(),
            proxy_protocol: self.ingress_proxy_protocol.clone(),
            hsts: self.ingress_hsts.clone(),
            access_log: self.ingress_access_log.as_ref().map(open).transpose()?,
        })
    }
}
