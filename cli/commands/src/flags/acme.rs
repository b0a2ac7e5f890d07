//! Control node options for issuing Ingress certificates with ACME.

use dhow_server::{AcmeConfig, Config, LETS_ENCRYPT};
use std::path::PathBuf;

/// The same for `dhow up` and `dhow server`.
#[derive(clap::Args)]
pub(crate) struct AcmeArgs {
    /// Enable ACME certificates for the Ingresses and Gateways that request them, with this contact address. Setting it
    /// accepts the CA's terms of service. Use the same value on every control node
    #[arg(long, value_name = "ADDRESS", value_parser = dhow_server::parse_email)]
    acme_email: Option<String>,
    /// URL of the ACME directory [default: https://acme-v02.api.letsencrypt.org/directory]
    #[arg(long, value_name = "URL", value_parser = dhow_server::parse_directory, requires = "acme_email")]
    acme_directory: Option<String>,
    /// CA certificates for verifying the ACME server [default: the system's CAs]
    #[arg(long, value_name = "FILE", requires = "acme_email")]
    acme_ca_file: Option<PathBuf>,
}

impl AcmeArgs {
    pub(crate) fn configure(&self, config: &mut Config) {
        let AcmeArgs { acme_email, acme_directory, acme_ca_file } = self;
        config.acme = acme_email.clone().map(|email| AcmeConfig {
            email,
            directory: acme_directory.clone().unwrap_or_else(|| LETS_ENCRYPT.to_owned()),
            ca_file: acme_ca_file.clone(),
        });
    }
}
