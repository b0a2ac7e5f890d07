//! Reads preset join tokens from files, and stores them as bootstrap tokens.

use crate::kube::{items, name_of};
use crate::verbs::admin::token::{CONTROL_NODES, SECRET_TYPE, SECRETS};
use anyhow::{Context as _, ensure};
use dhow_api::enrollment::Enrollment;
use dhow_client::Client;
use dhow_pki::token::{NODE_LABELS, PROOF_KEY, PresetToken, USAGE_ENROLLMENT};
use serde_json::{Value as Tree, json};
use std::path::{Path, PathBuf};

/// The label of a preset token's Secret: `agent` or `control`.
const ROLE_LABEL: &str = "dhow.dev/preset-token";

#[derive(clap::Args)]
pub(super) struct TokenArgs {
    /// Admit agents that have the token in this file: 32 to 256 random characters, chosen beforehand. Use the same
    /// value on every control node
    #[arg(long, value_name = "FILE")]
    agent_token_file: Option<PathBuf>,
    /// Give the Nodes that join with that token these labels, which the agents cannot change
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',')]
    agent_token_labels: Vec<String>,
    /// Admit control nodes that have the token in this file, and use it for --join. It gives full access
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    control_token_file: Option<PathBuf>,
}

/// The texts of the preset tokens.
pub(super) struct Tokens {
    pub(super) agent: Option<String>,
    pub(super) control: Option<String>,
    pub(super) labels: String,
}

impl TokenArgs {
    pub(super) fn has_files(&self) -> bool {
        self.agent_token_file.is_some() || self.control_token_file.is_some()
    }

    /// The chart has a token for agents without a file.
    pub(super) fn check_labels(&self) -> anyhow::Result<()> {
        ensure!(
            self.agent_token_labels.is_empty() || self.agent_token_file.is_some(),
            "--agent-token-labels needs --agent-token-file"
        );
        Ok(())
    }

    pub(super) fn read(&self) -> anyhow::Result<Tokens> {
        let agent = self.agent_token_file.as_deref().map(read).transpose()?;
        let control = self.control_token_file.as_deref().map(read).transpose()?;
        ensure!(
            agent.is_none() || agent != control,
            "the tokens for agents and for control nodes are equal, which would give agents full access: use two"
        );
        let labels = self.agent_token_labels.join(",");
        Enrollment::parse(&labels, "").context("--agent-token-labels")?;
        Ok(Tokens { agent, control, labels })
    }
}

fn read(file: &Path) -> anyhow::Result<String> {
    let reading = || format!("reading the token in `{}`", file.display());
    let text = dhow_files::read_user_text(file).with_context(reading)?;
    text.parse::<PresetToken>().with_context(reading)?;
    Ok(text.trim().to_owned())
}

impl Tokens {
    /// Makes the cluster accept these tokens in place of the earlier ones.
    pub(super) async fn store(&self, client: &Client) -> anyhow::Result<()> {
        if let Some(text) = &self.control {
            let mut rights = json!({"usage-bootstrap-authentication": "true", "auth-extra-groups": CONTROL_NODES});
            rights[dhow_server::CONFIRMED_CONTROL] = "true".into();
            store(client, "control", text.parse()?, rights).await.context("storing the control nodes' token")?;
        }
        if let Some(text) = &self.agent {
            let rights = json!({USAGE_ENROLLMENT: "true", NODE_LABELS: self.labels});
            store(client, "agent", text.parse()?, rights).await.context("storing the agents' token")?;
        }
        Ok(())
    }
}

async fn store(client: &Client, role: &str, token: PresetToken, mut data: Tree) -> anyhow::Result<()> {
    let name = format!("bootstrap-token-{}", token.id);
    for (key, value) in [("token-id", token.id), ("token-secret", token.secret), (PROOF_KEY, token.proof_key)] {
        data[key] = value.into();
    }
    let stored = client.get(&format!("{SECRETS}?labelSelector={ROLE_LABEL}%3D{role}")).await?;
    for old in items(&stored).iter().map(name_of).filter(|old| *old != name) {
        client.delete(&format!("{SECRETS}/{old}"), None).await?;
    }
    let metadata = json!({"name": name, "labels": {ROLE_LABEL: role}});
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "type": SECRET_TYPE, "metadata": metadata, "stringData": data});
    // An update that changes nothing is not written.
    match client.update(&format!("{SECRETS}/{name}"), &secret).await {
        Err(error) if error.is(404) => client.create(SECRETS, &secret).await?,
        updated => updated?,
    };
    Ok(())
}
