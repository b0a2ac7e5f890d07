//! `dhow dev`: runs a project on a local cluster, and replaces it whenever a file is saved.

mod files;
mod inventory;
mod owned;
mod proxy;
mod stream;

use crate::kube::{Global, Session};
use crate::project::host_ports::HostPorts;
use crate::project::rollout::{self, Rollout};
use crate::project::{self, Component, Project, build, local};
use crate::verbs::develop::local_cluster;
use crate::verbs::develop::run::SETTLE_TIME;
use crate::verbs::serve::background;
use crate::{output, paths, signals};
use anyhow::{Context as _, bail};
use dhow_cli_core::project::changes::LoopGuard;
use dhow_cli_core::project::development::Development;
use dhow_cli_core::project::endpoint::{self, Endpoint, Kind};
use dhow_cli_core::project::host_ports::{self, HostPort};
use dhow_cli_core::project::objects::Images;
use dhow_languages::recipe::Profile;
use dhow_runtime_contract::EntryPoint;
use files::{Change, Files};
use owned::Owned;
use proxy::Proxy;
use serde_json::Value as Tree;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use stream::Stream;

/// The longest time for which requests wait for a new version. Then they go to any version that is ready.
const HOLD_MAX: Duration = Duration::from_secs(30);

/// The longest wait for the previous version to stop. A Pod that takes longer has left the routes long before.
const STOP_WAIT_MAX: Duration = Duration::from_secs(2);

/// The interval at which a running build is compared with the project files.
const RECIPE_CHECK: Duration = Duration::from_millis(500);

/// The project, and its local port.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    project: project::Args,
    /// The local port; 0 picks a free port [default: the first free port from 3000]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Forward the port to this Service [default: the project's first Ingress, or else its first Service]
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// Keep the PersistentVolumeClaims at exit, for the next run
    #[arg(long)]
    keep_volumes: bool,
    /// Allow a cluster that is not on this machine
    #[arg(long)]
    allow_remote: bool,
    /// Open this port of host.dhow.internal besides those that the manifests name; can be repeated
    #[arg(long = "allow-loopback-port", value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    allow_loopback_ports: Vec<u16>,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let project = Project::find(&args.project.directory, Profile::Development)?;
    let folder = File::open(&project.root).with_context(|| format!("opening `{}`", project.root.display()))?;
    // A file system without locks is no reason to refuse.
    if let Err(TryLockError::WouldBlock) = folder.try_lock() {
        bail!("`dhow dev` is already running in `{}`", project.root.display());
    }
    let listener = proxy::listen(args.port).await?;
    let has_started_cluster = local_cluster::start(global).await?;
    let session = Arc::new(global.session()?);
    check_cluster(&session, &args).await?;
    // Each run holds a shared lock on the data directory, so that none stops the cluster under another.
    let users = paths::data_dir().ok().and_then(|path| File::open(path).ok()).filter(|it| it.try_lock_shared().is_ok());
    let id =
        format!("{:.12}", hex::encode(Sha256::digest(format!("{}\n{}", project.root.display(), session.namespace))));
    let host_ports = HostPorts::new(global, &session.namespace, format!("dev-{id}"));
    let mut owned = Owned::new(session.clone(), Development { project: id, keeps_volumes: args.keep_volumes }).await?;
    let banner =
        format!("watching {}; Ctrl-C stops and cleans up, and `dhow ui` opens the dashboard", project.root.display());
    output::line(&banner);
    let run = Loop {
        session: &session,
        service: args.service.as_deref(),
        host_ports: &host_ports,
        more_host_ports: &args.allow_loopback_ports,
        files: Files::new(&project, banner),
        proxy: Proxy::start(listener, session.clone())?,
        stream: Stream::new(session.clone(), owned.selector()),
        owned: &mut owned,
        built: BTreeMap::new(),
        project,
    };
    let (Ok(None) | Err(signals::Interrupted)) = signals::unless_stopped(output::unless_failed(run.forever())).await;
    if output::has_failed() {
        // Only a signal asks for the data to be deleted.
        owned.keep_volumes();
    }
    output::note("cleaning up; press Ctrl-C again to skip this");
    signals::unless_stopped(async {
        host_ports.close()?;
        owned.remove_all().await?;
        if has_started_cluster { stop_cluster(&session, users).await } else { Ok(()) }
    })
    .await?
}

async fn check_cluster(session: &Session, args: &Args) -> anyhow::Result<()> {
    let server = session.client.server();
    if !args.allow_remote
        && let Some(reason) = local::remoteness(session).await?
    {
        bail!(
            "the cluster at {server} is not local: {reason}\nhint: `dhow dev` creates and deletes objects; unset \
             KUBECONFIG to use a local cluster, or pass --allow-remote"
        );
    }
    match session.client.get("/dhow/v1/images").await {
        Err(err) if err.is(404) => bail!("the cluster at {server} is not a Dhow cluster\nhint: unset KUBECONFIG"),
        Err(err) if !err.is(403) => Err(err.into()),
        _ => Ok(()),
    }
}

/// Stops the cluster that this command has started, unless something else uses it.
async fn stop_cluster(session: &Session, users: Option<File>) -> anyhow::Result<()> {
    if users.as_ref().is_none_or(|lock| lock.try_lock().is_ok()) && !inventory::has_workloads(session).await? {
        return background::stop(background::Args::default()).await;
    }
    output::note("the cluster keeps running, because it is in use; stop it with `dhow down`");
    Ok(())
}

/// The state that lasts from one save to the next.
struct Loop<'a> {
    session: &'a Session,
    service: Option<&'a str>,
    host_ports: &'a HostPorts,
    more_host_ports: &'a [u16],
    project: Project,
    files: Files,
    proxy: Proxy,
    stream: Stream,
    owned: &'a mut Owned,
    built: BTreeMap<String, Built>,
}

/// The last successful build of a component.
struct Built {
    image: String,
    entry: Option<EntryPoint>,
    /// The component as it was built, until one of its files changes.
    source: Option<Component>,
}

impl Loop<'_> {
    async fn forever(mut self) -> Infallible {
        let mut guard = LoopGuard::default();
        loop {
            let began = Instant::now();
            let built = self.build().await;
            let mut changes = self.files.rewritten();
            if let Some(path) = guard.built(&paths_of(&changes)) {
                warn_of_loop(path);
                changes.clear();
            }
            let updated = match built {
                Ok(is_complete) => self.update(began, is_complete, !changes.is_empty()).await,
                Err(err) => Err(err),
            };
            let mut edits = updated.inspect_err(output::error).unwrap_or_default();
            self.proxy.stop_waiting_for_start();
            let ended = Instant::now();
            while changes.is_empty() || !edits.is_empty() {
                if edits.is_empty() {
                    edits = self.files.next().await;
                }
                let Some(path) = guard.edited(&paths_of(&edits), ended.elapsed()) else { break };
                warn_of_loop(path);
                edits.clear();
            }
            for change in changes.iter().chain(&edits) {
                let affected = self.built.iter_mut().filter(|(name, _)| change.affects(name));
                affected.for_each(|(_, built)| built.source = None);
            }
        }
    }

    /// Builds and pushes the components that have changed. Returns `false` if a build failed.
    async fn build(&mut self) -> anyhow::Result<bool> {
        self.project = Project::find(&self.project.root, Profile::Development)?;
        self.session.client.get("/version").await?;
        self.files.follow(&self.project);
        self.built.retain(|name, _| self.project.components.iter().any(|component| component.name == *name));
        let mut is_complete = true;
        for component in &self.project.components {
            let name = &component.name;
            if self.built.get(name).is_some_and(|built| built.source.as_ref() == Some(component)) {
                continue;
            }
            let built = tokio::select! {
                built = build::build(component) => built,
                () = recipe_changed(&self.project.root, component) => {
                    output::note(format!("the build of {name} has changed; stopping it"));
                    return Ok(false);
                }
            };
            match built {
                Ok(image) => {
                    let entry = image.entry;
                    let image = image.push(self.session, &self.owned.repository(name)).await?;
                    self.built.insert(name.clone(), Built { image, entry, source: Some(component.clone()) });
                }
                Err(err) => {
                    output::error(&err);
                    let state =
                        if self.built.contains_key(name) { "keeps its previous version" } else { "has not started" };
                    output::note(format!("{name} {state}; save a file to retry"));
                    is_complete = false;
                }
            }
        }
        Ok(is_complete)
    }

    /// Applies the project and waits for its rollout. Returns the changes that ended the wait early.
    async fn update(&mut self, began: Instant, is_complete: bool, has_more: bool) -> anyhow::Result<Vec<Change>> {
        if self.built.len() < self.project.components.len() {
            return Ok(Vec::new());
        }
        let images: Images = self.built.iter().map(|(name, built)| (name.clone(), built.image.clone())).collect();
        let objects = rollout::plan(self.project.manifests()?, &images);
        let endpoint = self.endpoint(&objects)?;
        self.open_host_ports(&objects)?;
        let mut rollout = Rollout::begin(self.session).await?;
        let mut hold = Some(self.proxy.hold(endpoint.clone()).await);
        self.stream.follow(self.owned.apply(&mut rollout, objects).await?);
        rollout.unblock_stateful_sets().await?;
        let mut finished = pin!(async {
            rollout.wait().await?;
            if let Some(endpoint @ Endpoint { kind: Kind::Ingress(_), .. }) = &endpoint {
                tokio::time::timeout(STOP_WAIT_MAX, rollout.wait_for_stops()).await.unwrap_or(Ok(()))?;
                self.proxy.wait_until_reachable(endpoint).await?;
            }
            anyhow::Ok(())
        });
        loop {
            tokio::select! {
                result = &mut finished => break result?,
                changes = self.files.next() => return Ok(changes),
                () = tokio::time::sleep(HOLD_MAX), if hold.is_some() => {
                    hold = None;
                    if has_more {
                        return Ok(Vec::new());
                    }
                    output::note("still waiting for the new Pods; `dhow get pods` shows their state");
                }
            }
        }
        drop(hold);
        self.owned.remove_images(&images).await;
        if self.built.values().any(|built| built.entry == Some(EntryPoint::Command))
            && let Ok(failure) = tokio::time::timeout(SETTLE_TIME, rollout.failure()).await
        {
            return Err(failure);
        }
        if is_complete {
            let place = endpoint.as_ref().map(|to| format!(" {}", self.proxy.address(to))).unwrap_or_default();
            output::line(format!("ready:{place} ({:.1} s)", began.elapsed().as_secs_f32()));
        }
        Ok(Vec::new())
    }

    fn open_host_ports(&self, objects: &[Tree]) -> anyhow::Result<()> {
        let mut ports = host_ports::in_objects(objects);
        ports.extend(self.more_host_ports.iter().copied().map(HostPort::plain));
        for component in &self.project.components {
            let manifest = dhow_files::read_user_text(component.directory.join("spin.toml")).unwrap_or_default();
            let lines = manifest.lines().filter(|line| !line.trim_start().starts_with('#'));
            ports.extend(lines.flat_map(host_ports::in_text));
        }
        self.host_ports.open(&ports)
    }

    fn endpoint(&self, objects: &[Tree]) -> anyhow::Result<Option<Endpoint>> {
        let is_handler = |image: &str| {
            self.built.values().any(|built| built.image == image && built.entry == Some(EntryPoint::Http))
        };
        match (endpoint::choose(objects, self.service, is_handler), self.service) {
            (None, Some(name)) => bail!("the project has no Service `{name}` with a selector and a TCP port"),
            (found, _) => Ok(found),
        }
    }
}

/// Resolves when the project files describe another build for a component.
async fn recipe_changed(root: &Path, component: &Component) {
    while !Project::find(root, Profile::Development).is_ok_and(|project| !project.components.contains(component)) {
        tokio::time::sleep(RECIPE_CHECK).await;
    }
}

fn paths_of(changes: &[Change]) -> Vec<&PathBuf> {
    changes.iter().map(|change| &change.path).collect()
}

fn warn_of_loop(path: &Path) {
    output::note(format!(
        "warning: `{}` changes with each build, so no further build is started\nhint: if the build writes it, add it \
         to .gitignore; otherwise save it again",
        path.display()
    ));
}
