//! The flags of `dhow run` for env files, arguments, volumes, Secrets, limits, host names and dry runs, and the
//! requests for the objects that they add.

use crate::kube::{Session, name_of};
use crate::output;
use crate::verbs::develop::compose;
use anyhow::{Context as _, bail};
use dhow_cli_core::run::Application;
use dhow_cli_core::run::extras::{self, Extras, Mount};
use dhow_cli_core::variables::{Interpolator, Variables, literal};
use dhow_cli_core::{goform, yaml};
use dhow_client::{PatchType, resource_path};
use serde_json::{Value as Tree, json};
use std::path::PathBuf;
use std::time::Duration;

/// The time that a node has to report the address of an Ingress. After it, the address is not printed.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(5);

/// The optional parts of an application.
#[derive(clap::Args)]
#[group(id = "extras")]
pub(super) struct Args {
    /// Set the environment variables of a file of NAME=VALUE lines, in Compose's format; `--env` takes precedence
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Mount the persistent volume claim NAME, which is created if it does not exist
    #[arg(short, long, value_name = "NAME:PATH[:ro]", value_parser = Mount::parse_volume)]
    volume: Vec<Mount>,
    /// Set the keys of a Secret as environment variables, or mount them as files in the directory PATH
    #[arg(long, value_name = "NAME[:PATH]", value_parser = Mount::parse_secret)]
    secret: Vec<Mount>,
    /// The memory limit of each Pod, such as `64Mi`
    #[arg(long, value_name = "SIZE", value_parser = extras::parse_memory)]
    memory: Option<String>,
    /// The CPU limit of each Pod, such as `500m`
    #[arg(long, alias = "cpus", value_name = "CPUS", value_parser = extras::parse_cpu)]
    cpu: Option<String>,
    /// Serve the program under this host name, through an Ingress
    #[arg(long, value_name = "NAME", value_parser = extras::parse_host, conflicts_with = "internal")]
    host: Vec<String>,
    /// Only print the objects of a first run, or the Job; the cluster is not contacted
    #[arg(long, value_parser = ["client"], num_args = 0..=1, require_equals = true, default_missing_value = "client")]
    dry_run: Option<String>,
    /// The format of a dry run
    #[arg(short, long, value_name = "FORMAT", value_parser = ["yaml", "json"], requires = "dry_run")]
    output: Option<String>,
    /// The program's arguments
    #[arg(last = true, value_name = "ARG")]
    args: Vec<String>,
}

impl Args {
    pub(super) fn is_dry_run(&self) -> bool {
        self.dry_run.is_some()
    }

    /// Takes the only word after `--` as the name, as in `dhow run --image IMAGE -- NAME`.
    pub(super) fn take_name(&mut self) -> anyhow::Result<String> {
        let name = self.args.pop().filter(|_| self.args.is_empty());
        name.context("the name is missing\nhint: put it before `--`, as in `dhow run NAME --image IMAGE -- ARG...`")
    }

    pub(super) fn extras(&self) -> Extras {
        Extras {
            args: self.args.clone(),
            volumes: self.volume.clone(),
            secrets: self.secret.clone(),
            memory: self.memory.clone(),
            cpu: self.cpu.clone(),
            hosts: self.host.clone(),
        }
    }

    /// Reads the env files.
    pub(super) fn variables(&self) -> anyhow::Result<Variables> {
        let environment = compose::environment();
        let mut files = Interpolator::new(&environment);
        for path in &self.env_file {
            let text = dhow_cli_core::compose::read_text(&compose::read, path)?;
            let text = text.with_context(|| format!("the env file `{}` does not exist", path.display()))?;
            files.read_env_file(&text).with_context(|| path.display().to_string())?;
        }
        for name in &files.unset {
            output::note(format!("warning: `${name}` is not set; using an empty string"));
        }
        Ok(files.defined.into_iter().map(|(name, value)| (name, literal(&value))).collect())
    }

    /// Prints the objects of a dry run.
    pub(super) fn print(&self, application: &Application) -> anyhow::Result<()> {
        let extras = self.extras();
        let service = application.service();
        let ingress = extras.ingress(&service, None)?;
        let mut objects = extras.claims();
        objects.extend([extras.deployment(application), service].into_iter().chain(ingress));
        print_objects(&objects, self.output.as_deref());
        Ok(())
    }

    /// Prints the objects of a Job's dry run, as YAML by default.
    pub(super) fn print_job(&self, job: Tree) {
        let mut objects = self.extras().claims();
        objects.push(job);
        print_objects(&objects, self.output.as_deref().or(Some("yaml")));
    }
}

fn print_objects(objects: &[Tree], format: Option<&str>) {
    match format {
        Some("yaml") => output::write_all(yaml::write_all(objects).as_bytes()),
        Some(_) => {
            output::document(&goform::json_pretty(&json!({"apiVersion": "v1", "kind": "List", "items": objects})))
        }
        None => {
            for object in objects {
                let kind = object["kind"].as_str().unwrap_or_default().to_lowercase();
                output::line(format!("{kind}/{} created (dry run)", name_of(object)));
            }
        }
    }
}

/// Refuses a missing Secret or a foreign Ingress before anything is changed.
pub(super) async fn check(session: &Session, name: &str, extras: &Extras) -> anyhow::Result<()> {
    for Mount { name, .. } in &extras.secrets {
        let path = resource_path("", "v1", "secrets", Some(&session.namespace), Some(name));
        if session.client.get(&path).await.is_err_and(|err| err.is(404)) {
            bail!(
                "the Secret `{name}` does not exist in the namespace `{}`\nhint: create it with `kubectl create secret \
                 generic {name} --from-literal=KEY=VALUE`, or with `dhow apply`",
                session.namespace
            );
        }
    }
    if !extras.hosts.is_empty() {
        extras.ingress(&json!({"metadata": {"name": name}}), current_ingress(session, name).await?.as_ref())?;
    }
    Ok(())
}

/// Creates the claims that do not exist, and passes a line about each to `tell`.
pub(super) async fn create_claims(session: &Session, extras: &Extras, tell: fn(String)) -> anyhow::Result<()> {
    let path = resource_path("", "v1", "persistentvolumeclaims", Some(&session.namespace), None);
    for claim in extras.claims() {
        let name = name_of(&claim);
        if session.client.get(&format!("{path}/{name}")).await.is_err() {
            session.client.create(&path, &claim).await.with_context(|| format!("creating the claim `{name}`"))?;
            tell(format!("persistentvolumeclaim/{name} created"));
        }
    }
    Ok(())
}

/// Creates the Ingress, or updates its hosts and its port.
pub(super) async fn apply_ingress(session: &Session, name: &str, extras: &Extras) -> anyhow::Result<()> {
    let current = current_ingress(session, name).await?;
    let service =
        session.client.get(&resource_path("", "v1", "services", Some(&session.namespace), Some(name))).await?;
    let Some(wanted) = extras.ingress(&service, current.as_ref())? else { return Ok(()) };
    let done = match current {
        None => session.client.create(&ingress_path(session, None), &wanted).await.map(|_| "created")?,
        Some(current) if current["spec"]["rules"] == wanted["spec"]["rules"] => "unchanged",
        Some(_) => {
            let path = ingress_path(session, Some(name));
            session.client.patch(&path, PatchType::Merge, &wanted).await.map(|_| "configured")?
        }
    };
    output::line(format!("ingress.networking.k8s.io/{name} {done}"));
    Ok(())
}

/// Deletes the Ingress of an earlier run, if there is one.
pub(super) async fn delete_ingress(session: &Session, name: &str) -> anyhow::Result<()> {
    if current_ingress(session, name).await?.as_ref().is_some_and(extras::is_own_ingress) {
        let deleted = session.client.delete(&ingress_path(session, Some(name)), None).await;
        deleted.with_context(|| format!("deleting the Ingress `{name}`"))?;
        output::line(format!("ingress.networking.k8s.io/{name} deleted"));
    }
    Ok(())
}

/// Prints the URL of each host, and the address that its name must resolve to.
pub(super) async fn print_hosts(session: &Session, name: &str, extras: &Extras) -> anyhow::Result<()> {
    if extras.hosts.is_empty() {
        return Ok(());
    }
    let mut watcher =
        session.client.watch(&format!("{}?fieldSelector=metadata.name%3D{name}", ingress_path(session, None)));
    let address = async {
        loop {
            let ingress = match watcher.next().await {
                dhow_client::Event::Restarted(all) => all.into_iter().next(),
                event => event.into_object(),
            };
            if let Some(address) = ingress.as_ref().and_then(|it| it["status"]["loadBalancer"]["ingress"].get(0)) {
                return address.clone();
            }
        }
    };
    let Ok(address) = tokio::time::timeout(ADDRESS_TIMEOUT, address).await else {
        output::note(format!("warning: no node serves the Ingress yet; see `dhow describe ingress {name}`"));
        return Ok(());
    };
    let port = address["ports"][0]["port"].as_u64().filter(|port| *port != 80).map(|port| format!(":{port}"));
    let port = port.unwrap_or_default();
    let ip = address["ip"].as_str().unwrap_or_default();
    for host in &extras.hosts {
        output::line(format!("ingress: http://{host}{port}, if that name resolves to {ip}"));
    }
    Ok(())
}

/// Returns the Ingress of that name. A user who may not read Ingresses can still run programs without one.
async fn current_ingress(session: &Session, name: &str) -> anyhow::Result<Option<Tree>> {
    match session.client.get(&ingress_path(session, Some(name))).await {
        Err(err) if err.is(404) || err.is(403) => Ok(None),
        found => Ok(Some(found?)),
    }
}

fn ingress_path(session: &Session, name: Option<&str>) -> String {
    resource_path("networking.k8s.io", "v1", "ingresses", Some(&session.namespace), name)
}
