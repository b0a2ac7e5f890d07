//! `dhow member`: lists, adds, removes and promotes control nodes.

use crate::kube::{Global, Session, escape};
use crate::listing::Format;
use crate::output;
use anyhow::{Context as _, bail};
use clap::Subcommand;
use dhow_api::meta;
use dhow_cli_core::members;
use http::Method;
use serde_json::json;

/// Where the API has the members.
const MEMBERS: &str = "/dhow/v1/members";

/// What to do with members.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// List the members with their API address, role and replication lag in log entries
    List(Format),
    /// Create a token for a new member and print the command that starts it
    Add {
        /// The new member's name
        name: String,
        /// Add a witness, which votes but stores no objects
        #[arg(long)]
        witness: bool,
    },
    /// Remove a member and revoke its certificate; then delete its data directory
    Remove(Member),
    /// Promote a learner to a voting member
    Promote(Member),
}

#[derive(clap::Args)]
struct Member {
    /// The member's name or number
    name: String,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let session = global.session()?;
    match args.action {
        Action::List(format) => {
            let answer = super::status::from_majority(&session.client, MEMBERS).await?;
            if !format.print_items(meta::list(&answer, "members")) {
                output::table(&members::member_rows(&answer));
            }
        }
        Action::Add { name, witness } => add(&session, &name, witness).await?,
        Action::Remove(Member { name }) => {
            let removed = session.client.delete(&format!("{MEMBERS}/{}", escape(&name)), None).await?;
            output::line(format!("member \"{name}\" removed"));
            if removed["revokedKubeconfig"] != true {
                output::note(
                    "disable its service, then delete its data directory: that still gives full access to the cluster",
                );
            }
        }
        Action::Promote(Member { name }) => {
            session.client.json(Method::POST, &format!("{MEMBERS}/{}/promote", escape(&name)), None).await?;
            output::line(format!("member \"{name}\" promoted"));
        }
    }
    Ok(())
}

async fn add(session: &Session, name: &str, witness: bool) -> anyhow::Result<()> {
    let answer = session.client.create(MEMBERS, &json!({"name": name, "witness": witness})).await?;
    let Some(token) = answer["token"].as_str() else { bail!("the server's response has no token") };
    let token: dhow_pki::token::JoinToken = token.parse().context("parsing the server's token")?;
    let witness = if witness { " --witness" } else { "" };
    if answer["replaces"].is_u64() {
        output::note(format!("the new member replaces the unreachable control node \"{name}\""));
    }
    output::note("start the new member with this command; on another machine, set the listen address with --bind");
    if witness.is_empty() {
        output::note("to let it run Pods and serve Ingresses too, use `dhow up` in place of `dhow server`");
    }
    let options = answer["options"].as_array().into_iter().flatten().filter_map(|option| option.as_str());
    let command =
        format!("dhow server --join {} --token {token} --name {name}{witness}", session.client.current_server());
    output::line(options.fold(command, |command, option| command + " " + option));
    Ok(())
}
