//! `dhow token`: creates, lists and removes join tokens.

use crate::kube::{Global, Session, escape, items};
use crate::listing::Format;
use crate::{hardening, output};
use anyhow::{Context as _, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Subcommand;
use dhow_api::enrollment::Enrollment;
use dhow_api::site;
use dhow_pki::token::{
    JoinToken, MEMBER_NAME, NODE_LABELS, NODE_NAME, NODE_TAINTS, SINGLE_USE, USAGE_ENROLLMENT, USAGE_PENDING,
};
use http::Method;
use serde_json::{Value as Tree, json};

/// The group of those who may join as a control node, which holds the keys of the whole cluster.
pub(crate) const CONTROL_NODES: &str = "system:bootstrappers:dhow:control-nodes";
pub(crate) const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
pub(crate) const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";

/// What to do with tokens.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Create and print a join token
    Create(Create),
    /// List the join tokens, without their secrets
    List(Format),
    /// Remove join tokens; nodes that have joined with them are not affected
    Remove {
        /// The tokens, or their IDs from `dhow token list`
        #[arg(required = true, value_name = "TOKEN")]
        tokens: Vec<String>,
    },
}

#[derive(clap::Args)]
struct Create {
    /// Lifetime of the token in hours
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u32).range(1..))]
    hours: u32,
    /// Restrict the token to agents; control nodes cannot join with it
    #[arg(long)]
    agent: bool,
    /// Also let control nodes join, which gives full access to the cluster; the default, with a warning, unless
    /// the cluster is hardened
    #[arg(long, conflicts_with_all = ["agent", "name", "once", "pending", "site", "node_labels", "node_taints"])]
    control: bool,
    /// Restrict the token to an agent with this name; implies --agent
    #[arg(long, value_parser = parse_name)]
    name: Option<String>,
    /// Delete the token when an agent joins with it; implies --agent
    #[arg(long)]
    once: bool,
    /// Let each device wait without any rights until `dhow node approve` gives it a name; implies --agent
    #[arg(long, conflicts_with_all = ["name", "once"])]
    pending: bool,
    /// Put the agents that join into this Site, which must exist; implies --agent
    #[arg(long, value_parser = parse_name)]
    site: Option<String>,
    /// Give their Nodes these labels, which the agents cannot change; implies --agent
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',')]
    node_labels: Vec<String>,
    /// Give their Nodes these taints, which the agents cannot change; implies --agent
    #[arg(long, value_name = "KEY[=VALUE]:EFFECT", value_delimiter = ',')]
    node_taints: Vec<String>,
}

fn parse_name(name: &str) -> Result<String, String> {
    dhow_api::validate::dns1123_subdomain(name).into_iter().next().map_or_else(|| Ok(name.to_owned()), Err)
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let session = global.session()?;
    match args.action {
        Action::Create(options) => create(&session, options).await?,
        Action::List(format) => {
            let list = session.client.get(&format!("{SECRETS}?fieldSelector=type%3D{}", escape(SECRET_TYPE))).await?;
            let header = ["ID", "JOINS", "NAME", "USES", "EXPIRES", "LABELS", "TAINTS"].map(str::to_owned).to_vec();
            let mut rows: Vec<_> = [header].into_iter().chain(items(&list).iter().map(row)).collect();
            if format.print_rows(&rows) {
                return Ok(());
            }
            if items(&list)
                .iter()
                .all(|secret| [NODE_LABELS, NODE_TAINTS].iter().all(|key| secret["data"][key].is_null()))
            {
                rows.iter_mut().for_each(|row| row.truncate(row.len() - 2));
            }
            output::table(&rows);
        }
        Action::Remove { tokens } => {
            for token in tokens {
                delete(&session, &token).await?;
            }
        }
    }
    Ok(())
}

async fn create(session: &Session, options: Create) -> anyhow::Result<()> {
    let Create { hours, agent, control, name, once, pending, site, node_labels, node_taints } = options;
    let of_site = site.iter().map(|name| format!("{}={name}", site::LABEL));
    let labels = of_site.chain(node_labels).collect::<Vec<_>>().join(",");
    let taints = node_taints.join(",");
    let enrollment = Enrollment::parse(&labels, &taints)?;
    let enrolls = enrollment != Enrollment::default();
    if enrolls {
        check_support(session, enrollment.labels.get(site::LABEL)).await?;
    }
    let ca = session.client.request(Method::GET, "/cacerts", "*/*", None).await?;
    let ca = std::str::from_utf8(&ca.body).context("the cluster's CA certificate")?;
    let token = JoinToken::random(&dhow_pki::certificate_sha256_hex(ca)?)?;
    let expiration = dhow_tasks::now() + u64::from(hours) * 3_600_000;
    // A bootstrap token in the form of kubeadm, so that other tools understand it.
    let mut data = json!({
        "token-id": token.id, "token-secret": token.secret, "expiration": expiration.to_rfc3339(),
    });
    let usage = if enrolls { USAGE_ENROLLMENT } else { "usage-bootstrap-authentication" };
    data[if pending { USAGE_PENDING } else { usage }] = "true".into();
    for (key, list) in [(NODE_LABELS, labels), (NODE_TAINTS, taints)].into_iter().filter(|(_, list)| !list.is_empty()) {
        data[key] = list.into();
    }
    // If the user may not read the label, the control nodes still refuse the unconfirmed token.
    let is_for_agents = agent
        || once
        || pending
        || name.is_some()
        || enrolls
        || (!control && hardening::is_on(&session.client).await.unwrap_or(false));
    if control {
        data[dhow_server::CONFIRMED_CONTROL] = "true".into();
    }
    if !is_for_agents {
        data["auth-extra-groups"] = CONTROL_NODES.into();
    }
    if let Some(name) = name {
        data[NODE_NAME] = name.into();
    }
    if once {
        data[SINGLE_USE] = "true".into();
    }
    let metadata = json!({"name": format!("bootstrap-token-{}", token.id), "namespace": "kube-system"});
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "type": SECRET_TYPE, "metadata": metadata, "stringData": data});
    session.client.create(SECRETS, &secret).await?;
    if !is_for_agents && !control {
        output::note(
            "warning: this token can also join a control node, which has full access to the cluster: pass --agent \
             for an agent's token, or --control to confirm",
        );
    }
    output::line(token.to_string());
    Ok(())
}

/// Refuses a cluster that cannot give nodes labels and taints, and a Site that does not exist.
async fn check_support(session: &Session, name: Option<&String>) -> anyhow::Result<()> {
    let sites = match session.client.get(&format!("/apis/{}/{}", site::GROUP, site::VERSION)).await {
        Err(err) if err.is(404) => Tree::Null,
        found => found?,
    };
    if !dhow_api::meta::list(&sites, "resources").iter().any(|resource| resource["name"] == "sites") {
        bail!("--site, --node-labels and --node-taints need a cluster that serves Sites: upgrade its control nodes");
    }
    let Some(name) = name else { return Ok(()) };
    match session.client.get(&format!("{}/{}", site::PATH, escape(name))).await {
        Err(err) if err.is(404) => bail!("no Site is named `{name}`: create it first, or see `dhow get sites`"),
        found => Ok(found.map(drop)?),
    }
}

fn row(secret: &Tree) -> Vec<String> {
    let value = |key: &str| String::from_utf8(STANDARD.decode(secret["data"][key].as_str()?).ok()?).ok();
    let is_for_control =
        value("auth-extra-groups").is_some_and(|all| all.split(',').any(|one| one.trim() == CONTROL_NODES));
    let is_once = value(SINGLE_USE).or_else(|| value(MEMBER_NAME)).is_some();
    vec![
        value("token-id").unwrap_or_default(),
        if is_for_control {
            "control"
        } else if value(USAGE_PENDING).is_some() {
            "pending"
        } else {
            "agent"
        }
        .to_owned(),
        value(NODE_NAME).or_else(|| value(MEMBER_NAME)).unwrap_or_else(|| "<any>".to_owned()),
        if is_once { "once" } else { "unlimited" }.to_owned(),
        value("expiration").unwrap_or_else(|| "<never>".to_owned()),
        value(NODE_LABELS).unwrap_or_else(|| "<none>".to_owned()),
        value(NODE_TAINTS).unwrap_or_else(|| "<none>".to_owned()),
    ]
}

async fn delete(session: &Session, token: &str) -> anyhow::Result<()> {
    let id = token.parse::<JoinToken>().map_or_else(|_| token.to_owned(), |token| token.id);
    match session.client.delete(&format!("{SECRETS}/bootstrap-token-{}", escape(&id)), None).await {
        Err(err) if err.is(404) => bail!("no join token has the ID `{id}`: see `dhow token list`"),
        deleted => deleted?,
    };
    output::line(format!("token \"{id}\" deleted"));
    Ok(())
}
