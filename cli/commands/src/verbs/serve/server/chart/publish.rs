//! Fills the release's Secrets: the record of the cluster, the join tokens and the kubeconfigs.

use super::outer::Secret;
use super::{Chart, restore};
use crate::verbs::serve::server::duties::Admin;
use crate::verbs::serve::server::state_dir;
use crate::verbs::serve::server::tokens::Tokens;
use anyhow::{Context as _, ensure};
use dhow_client::{Client, ClientError};
use dhow_pki::token::PresetToken;
use dhow_server::ClusterIdentity;
use serde_json::{Value as Tree, json};

const ACCOUNTS: &str = "/api/v1/namespaces/kube-system/serviceaccounts";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
/// The ServiceAccount of Flux and Argo CD, and its binding. Unlike a certificate, its tokens can be revoked.
const GITOPS: &str = "dhow-gitops";
/// The token outlasts six days in which the Secrets cannot be written.
const TOKEN_SECONDS: u64 = 7 * 24 * 3600;
const RENEW_AFTER_MS: u64 = 24 * 3600 * 1000;

impl Chart {
    /// Records the cluster first, so that nothing can use or join a cluster that is not recorded.
    pub(in super::super) async fn publish(&mut self, admin: &Admin, mut tokens: Tokens) -> anyhow::Result<()> {
        let mut record = self.record(admin).await?;
        if tokens.control.is_none() {
            tokens.control = Some(token_in(&mut record).await?);
        }
        if tokens.agent.is_none() {
            tokens.agent = Some(token_in(&mut self.outer.secret(&self.namespace, "agent").await?).await?);
        }
        tokens.store(&admin.client).await?;
        let url = self.args.chart_admin_url.as_ref().unwrap_or(&self.url);
        let value = kubeconfig(url, &admin.ca_data, &admin.user);
        self.outer.secret(&self.namespace, "admin").await?.set(&[("value", value)]).await?;
        self.publish_gitops(admin).await
    }

    async fn record(&self, admin: &Admin) -> anyhow::Result<Secret> {
        let mut record = self.outer.secret(&self.namespace, "control").await?;
        let dir = state_dir(&self.data_dir);
        let own = ClusterIdentity::of_directory(&dir)?.context("this control node's member.json is damaged")?;
        let done = restore::number_of(&dir);
        let recorded = record.number("restored");
        ensure!(
            done > recorded || record.cluster().is_none_or(|cluster| cluster.id == own.id),
            "the Secret `{}` belongs to another cluster: restart this Pod",
            record.name
        );
        let members = admin.client.get("/dhow/v1/members/records").await?;
        let values = [
            ("cluster", own.id),
            ("hardened", crate::hardening::is_on(&admin.client).await?.to_string()),
            ("generation", own.generation.to_string()),
            ("restored", done.max(recorded).to_string()),
            ("members", dhow_api::meta::list(&members, "members").len().to_string()),
        ];
        record.set(&values).await?;
        Ok(record)
    }

    async fn publish_gitops(&mut self, admin: &Admin) -> anyhow::Result<()> {
        if self.args.chart_flux_namespace.is_none() && self.args.chart_argocd_namespace.is_none() {
            found(admin.client.delete(&format!("{ACCOUNTS}/{GITOPS}"), None).await)?;
            return Ok(());
        }
        bind(&admin.client, &self.args.chart_gitops_role).await.context("creating the ServiceAccount for GitOps")?;
        let token = self.current_token(admin).await.context("renewing the token for GitOps")?;
        let flux = kubeconfig(&self.url, &admin.ca_data, &json!({"token": token}));
        let argocd = json!({"bearerToken": token, "tlsClientConfig": {"insecure": false, "caData": admin.ca_data}});
        let write = async |namespace: Option<&str>, suffix: &str, key: &str, value: String| match namespace {
            Some(namespace) => self.outer.secret(namespace, suffix).await?.set(&[(key, value)]).await,
            None => anyhow::Ok(()),
        };
        // One missing Secret must not let the other's token expire.
        let first = write(self.args.chart_flux_namespace.as_deref(), "flux", "value", flux).await;
        let second = write(self.args.chart_argocd_namespace.as_deref(), "argocd", "config", argocd.to_string()).await;
        first.and(second)
    }

    /// Replaces the token when it is due, or when its ServiceAccount or signing key was replaced.
    async fn current_token(&mut self, admin: &Admin) -> anyhow::Result<String> {
        if let Some((token, _)) = self.gitops_token.as_ref().filter(|(_, due)| dhow_tasks::now() < *due) {
            let config = dhow_client::Config { identity: None, token: Some(token.clone()), ..admin.config.clone() };
            if !Client::new(config)?.get("/api").await.is_err_and(|error| error.is(401)) {
                return Ok(token.clone());
            }
        }
        let spec = json!({"expirationSeconds": TOKEN_SECONDS});
        let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec});
        let answer = admin.client.create(&format!("{ACCOUNTS}/{GITOPS}/token"), &request).await?;
        let token = answer["status"]["token"].as_str().context("the response has no token")?.to_owned();
        self.gitops_token = Some((token.clone(), dhow_tasks::now() + RENEW_AFTER_MS));
        Ok(token)
    }
}

/// Returns the Secret's join token, and generates it if there is none.
async fn token_in(secret: &mut Secret) -> anyhow::Result<String> {
    let token = secret.text("token").map_or_else(PresetToken::random_text, Ok)?;
    secret.set(&[("token", token.clone())]).await?;
    Ok(token)
}

async fn bind(client: &Client, role: &str) -> Result<(), ClientError> {
    let metadata = json!({"name": GITOPS});
    if found(client.get(&format!("{ACCOUNTS}/{GITOPS}")).await)?.is_none() {
        client.create(ACCOUNTS, &json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata})).await?;
    }
    let path = format!("{BINDINGS}/{GITOPS}");
    if let Some(binding) = found(client.get(&path).await)? {
        if binding["roleRef"]["name"] == role {
            return Ok(());
        }
        // A binding's role is immutable.
        client.delete(&path, None).await?;
    }
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": metadata,
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
        "subjects": [{"kind": "ServiceAccount", "namespace": "kube-system", "name": GITOPS}],
    });
    client.create(BINDINGS, &binding).await.map(drop)
}

fn found(answer: Result<Tree, ClientError>) -> Result<Option<Tree>, ClientError> {
    match answer {
        Err(error) if error.is(404) => Ok(None),
        answer => answer.map(Some),
    }
}

fn kubeconfig(server: &str, ca_data: &Tree, user: &Tree) -> String {
    dhow_cli_core::yaml::write(&json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "dhow",
        "clusters": [{"name": "dhow", "cluster": {"server": server, "certificate-authority-data": ca_data}}],
        "users": [{"name": "dhow", "user": user}],
        "contexts": [{"name": "dhow", "context": {"cluster": "dhow", "user": "dhow"}}],
    }))
}
