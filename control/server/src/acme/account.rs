//! The ACME account. It is created once and stored in a Secret that all control nodes share.

use super::transport::Http;
use super::{AcmeConfig, OrderError, put};
use crate::admission::Admission;
use crate::error::ServerError;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_api::Tree;
use dhow_api::kinds::SECRET;
use dhow_http::{Roots, Tls};
use dhow_state::Key;
use dhow_types::Chain;
use instant_acme::{Account, AccountCredentials, NewAccount, Problem};
use serde_json::json;
use tracing::info;

/// Where the account's key is.
const NAMESPACE: &str = "kube-system";
const NAME: &str = "acme-account";

/// The authority that is asked, and by whom.
pub(crate) struct Authority {
    config: AcmeConfig,
    tls: Tls,
    /// Held while an account is made, so that there is one.
    turn: tokio::sync::Mutex<()>,
}

/// Whether the authority knows nothing of the account: a test authority forgets all when it ends.
pub(super) fn is_unknown_account(problem: &Problem) -> bool {
    problem.r#type.as_deref() == Some("urn:ietf:params:acme:error:accountDoesNotExist")
}

impl Authority {
    pub(crate) fn open(config: AcmeConfig) -> Result<Self, ServerError> {
        let tls = Tls::new(Roots::file_or_system(config.ca_file.as_ref()));
        tls.config_blocking().map_err(|error| ServerError::Refused(format!("`--acme-ca-file`: {}", Chain(&error))))?;
        Ok(Self { config, tls, turn: tokio::sync::Mutex::default() })
    }

    pub(super) fn directory(&self) -> &str {
        &self.config.directory
    }

    pub(super) fn http(&self) -> Http {
        Http::new(self.tls.clone())
    }

    /// The account as it was kept, or a new one.
    pub(super) async fn account(&self, admission: &Admission, http: &Http) -> Result<Account, OrderError> {
        let _turn = self.turn.lock().await;
        let AcmeConfig { email, directory, .. } = &self.config;
        let contact = format!("mailto:{email}");
        let builder = Account::builder_with_http(Box::new(http.clone()));
        if let Some(mut kept) = self.kept(admission) {
            let credentials: AccountCredentials = serde_json::from_value(kept["credentials"].clone())
                .map_err(|error| OrderError(format!("Secret `{NAMESPACE}/{NAME}` is corrupt, delete it: {error}")))?;
            let account = builder.from_credentials(credentials).await?;
            if kept["email"] != **email {
                account.update_contacts(&[&contact]).await?;
                kept["email"] = email.as_str().into();
                self.keep(admission, Some(&kept)).await?;
            }
            return Ok(account);
        }
        let wanted = NewAccount { contact: &[&contact], terms_of_service_agreed: true, only_return_existing: false };
        let (account, credentials) = builder.create(&wanted, directory.clone(), None).await?;
        let credentials = serde_json::to_value(&credentials).map_err(|error| OrderError(error.to_string()))?;
        self.keep(admission, Some(&json!({"email": email, "credentials": credentials}))).await?;
        info!(directory, email, "created an ACME account");
        Ok(account)
    }

    /// Has the next one be made anew.
    pub(super) async fn forget_account(&self, admission: &Admission) -> Result<(), OrderError> {
        self.keep(admission, None).await
    }

    /// The entry of the Secret for this authority: one may change it and come back.
    fn entry(&self) -> String {
        let name = self.config.directory.trim_start_matches("https://");
        name.replace(|c: char| !c.is_ascii_alphanumeric() && !".-_".contains(c), "-")
    }

    fn kept(&self, admission: &Admission) -> Option<Tree> {
        let secret = admission.store.replica.state().get(&Key::new("secrets", NAMESPACE, NAME)).cloned()?.tree();
        let text = STANDARD.decode(secret["data"][self.entry()].as_str()?).ok()?;
        serde_json::from_slice(&text).ok()
    }

    async fn keep(&self, admission: &Admission, account: Option<&Tree>) -> Result<(), OrderError> {
        let written = put(admission, &SECRET, (NAMESPACE, NAME), |found| {
            let mut secret = found.unwrap_or_else(
                || json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": NAME, "namespace": NAMESPACE}}),
            );
            secret["data"][self.entry()] = STANDARD.encode(account.map(Tree::to_string).unwrap_or_default()).into();
            Ok(secret)
        });
        written.await?;
        Ok(())
    }
}
