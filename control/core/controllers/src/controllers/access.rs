//! Controllers for credentials and permissions: tokens, certificates, ServiceAccounts and roles.

pub(super) mod bootstrap_token;
pub(super) mod certificates;
pub(super) mod publisher;
pub(super) mod role_aggregation;
pub(super) mod token_secret;
