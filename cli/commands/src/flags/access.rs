//! Control node options for hardening, authentication, auditing and encryption at rest.

use dhow_server::{AuditConfig, AuthenticationConfig, Config, OidcConfig, OuterServices};
use std::path::{Path, PathBuf};

/// The same for `dhow up` and `dhow server`.
#[derive(clap::Args)]
pub(crate) struct AccessArgs {
    /// Adopt this version of the safe defaults, such as 0.6: hardening, baseline Pod Security, memory limits, enforced
    /// claim sizes, volumes in backups, an audit log and a remembered address. The cluster keeps them without the flag
    #[arg(long, value_name = "VERSION", value_parser = dhow_server::check_defaults)]
    defaults: Option<String>,
    /// Distrust namespaces and nodes: isolate all namespaces strictly, and serve Ingresses and keep replicated volumes
    /// only on labeled nodes. Applies to the whole cluster, and stays on without the flag
    #[arg(long)]
    hardened: bool,
    /// Let Pods resolve these Services of the Kubernetes cluster that Dhow runs in, e.g. db.shop,*.data. Applies to the
    /// whole cluster, and stays without the flag; an empty value clears the list
    #[arg(long, value_name = "SERVICE.NAMESPACE,...")]
    outer_services: Option<OuterServices>,
    /// Keep the encryption key in this file instead of in the data directory and in backups
    #[arg(long, value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
    /// Write an audit log according to this policy (audit.k8s.io/v1)
    #[arg(long, value_name = "FILE", requires = "audit_log_path")]
    audit_policy_file: Option<PathBuf>,
    /// Path of the audit log; `-` means standard output
    #[arg(long, value_name = "FILE", requires = "audit_policy_file")]
    audit_log_path: Option<PathBuf>,
    /// Maximum size of an audit log file in megabytes; 0 for no limit
    #[arg(long, default_value_t = 100, value_name = "MB")]
    audit_log_maxsize: u32,
    /// Maximum number of days to keep old audit log files; 0 for no limit
    #[arg(long, default_value_t = 366, value_name = "DAYS")]
    audit_log_maxage: u32,
    /// Maximum number of old audit log files to keep; 0 for no limit [default: 100, or 5 without --audit-policy-file]
    #[arg(long, value_name = "NUMBER")]
    audit_log_maxbackup: Option<usize>,
    /// Accept tokens from the issuers in this file (apiserver.config.k8s.io/v1, AuthenticationConfiguration)
    #[arg(long, value_name = "FILE", conflicts_with = "oidc_issuer_url")]
    authentication_config: Option<PathBuf>,
    /// Accept tokens from this OpenID Connect issuer
    #[arg(long, value_name = "URL", requires = "oidc_client_id")]
    oidc_issuer_url: Option<String>,
    /// The audience that the issuer's tokens must have
    #[arg(long, value_name = "ID", requires = "oidc_issuer_url")]
    oidc_client_id: Option<String>,
    /// The claim to use as the user name [default: sub]
    #[arg(long, value_name = "CLAIM", requires = "oidc_issuer_url")]
    oidc_username_claim: Option<String>,
    /// Prefix for user names; `-` disables it [default: the issuer followed by #, or none if the claim is email]
    #[arg(long, value_name = "TEXT", requires = "oidc_issuer_url", allow_hyphen_values = true)]
    oidc_username_prefix: Option<String>,
    /// The claim to use as the user's groups
    #[arg(long, value_name = "CLAIM", requires = "oidc_issuer_url")]
    oidc_groups_claim: Option<String>,
    /// Prefix for group names
    #[arg(long, value_name = "TEXT", requires = "oidc_issuer_url")]
    oidc_groups_prefix: Option<String>,
    /// A claim that every token must have, as claim=value; can be repeated
    #[arg(long = "oidc-required-claim", value_name = "CLAIM=VALUE", requires = "oidc_issuer_url")]
    oidc_required_claims: Vec<String>,
    /// CA certificates for verifying the issuer's server [default: the system's CAs]
    #[arg(long, value_name = "FILE", requires = "oidc_issuer_url")]
    oidc_ca_file: Option<PathBuf>,
    /// Accepted signing algorithms [default: RS256]
    #[arg(long, value_name = "NAMES", requires = "oidc_issuer_url", value_delimiter = ',')]
    oidc_signing_algs: Vec<String>,
    /// Accept the static tokens in this file, one per line: token,user,uid,"group1,group2"
    #[arg(long, value_name = "FILE")]
    token_auth_file: Option<PathBuf>,
}

impl AccessArgs {
    pub(crate) fn configure(&self, config: &mut Config, data_dir: &Path) {
        let AccessArgs {
            defaults,
            hardened,
            outer_services,
            encryption_key_file,
            audit_policy_file,
            audit_log_path,
            audit_log_maxsize,
            audit_log_maxage,
            audit_log_maxbackup,
            authentication_config,
            oidc_issuer_url,
            oidc_client_id,
            oidc_username_claim,
            oidc_username_prefix,
            oidc_groups_claim,
            oidc_groups_prefix,
            oidc_required_claims,
            oidc_ca_file,
            oidc_signing_algs,
            token_auth_file,
        } = self;
        config.hardened = *hardened;
        config.outer_services.clone_from(outer_services);
        config.encryption_key_file.clone_from(encryption_key_file);
        config.defaults.clone_from(defaults);
        config.audit = Some(AuditConfig {
            policy: audit_policy_file.clone(),
            path: audit_log_path.clone().unwrap_or_else(|| data_dir.join("audit.log")),
            bytes_max: u64::from(*audit_log_maxsize) << 20,
            days_max: *audit_log_maxage,
            // A log that nobody has asked for must not fill a small disk.
            files_max: audit_log_maxbackup.unwrap_or(if audit_policy_file.is_some() { 100 } else { 5 }),
        });
        let issuer = oidc_issuer_url.clone().filter(|url| !url.is_empty()).zip(oidc_client_id.clone());
        let oidc = issuer.map(|(issuer_url, client_id)| OidcConfig {
            issuer_url,
            client_id,
            username_claim: oidc_username_claim.clone(),
            username_prefix: oidc_username_prefix.clone(),
            groups_claim: oidc_groups_claim.clone(),
            groups_prefix: oidc_groups_prefix.clone(),
            required_claims: oidc_required_claims.clone(),
            ca_file: oidc_ca_file.clone(),
            signing_algorithms: oidc_signing_algs.clone(),
        });
        let file = authentication_config.clone();
        let token_file = token_auth_file.clone();
        config.authentication = AuthenticationConfig { file, oidc, token_file };
    }
}
