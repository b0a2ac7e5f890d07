//! `dhow compose up`: checks a project against the cluster, builds it, and starts its services in order.

use super::stack::{CLAIMS, DEPLOYMENTS, JOBS, Kind, PODS, POLICIES, POLL_INTERVAL, SERVICES, Stack};
use super::{logs, ports, volumes};
use crate::apply::{self, DryRun};
use crate::kube::{Discovery, Global, name_of};
use crate::verbs::develop::local_cluster;
use crate::{output, project, signals};
use anyhow::{Context as _, bail};
use dhow_cli_core::compose::status::{self, Progress, service_of};
use dhow_cli_core::compose::{
    Condition, Dependency, Plan, Project, Service, VOLUME_ANNOTATION, external_objects, is_unused_shared_name,
};
use serde_json::Value as Tree;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The services to start, and the end of the command.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Only these services and their dependencies
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Return when the services have started, instead of following their logs until Ctrl-C
    #[arg(short, long)]
    detach: bool,
    /// Return when the services are running and healthy
    #[arg(long)]
    wait: bool,
    /// Fail if starting takes longer, without the time of builds
    #[arg(long, default_value_t = 600, value_name = "SECONDS")]
    wait_timeout: u64,
    /// Remove the services that are no longer in the files
    #[arg(long)]
    remove_orphans: bool,
    /// Give the services new, empty anonymous volumes
    #[arg(short = 'V', long)]
    renew_anon_volumes: bool,
    /// Accepted for compatibility: `up` always builds
    #[arg(long)]
    build: bool,
}

pub(super) async fn run(args: &Args, project: &Project, profiles: &[String], global: &Global) -> anyhow::Result<()> {
    let stack = Stack::new(local_cluster::connect(global).await?, project.name.clone());
    let (mut plan, pinned) = super::plan(project, &args.services, profiles, global).await?;
    if !args.remove_orphans {
        keep_orphans_apart(&stack, &mut plan).await?;
    }
    volumes::check_shared(&stack, &mut plan).await?;
    check_objects(&stack, &plan).await?;
    ports::check(&stack, &plan, |service| is_replaced(&plan, args, service)).await?;
    let mut images = BTreeMap::new();
    for Service { name, image, .. } in &plan.services {
        let image = match &image.build {
            Some(directory) => {
                let built = project::build_image(&stack.session, directory, &image.name).await;
                Some(built.with_context(|| format!("building the service `{name}`"))?)
            }
            None => pinned.get(&image.name).cloned(),
        };
        images.extend(image.map(|image| (name.clone(), image)));
    }
    plan.set_images(&images);
    let is_detached = args.detach || args.wait;
    let work = async {
        super::host_ports(global, &stack).open(&plan.host_ports)?;
        stack.create_namespace().await?;
        let is_renewed = |name: &str| {
            args.renew_anon_volumes && (args.services.is_empty() || args.services.iter().any(|it| it == name))
        };
        volumes::attach(&stack, &mut plan, is_renewed).await?;
        volumes::link(&stack, &plan).await?;
        let started = start(&stack, &plan, args).await;
        // The services that did start may have written to their volumes.
        started.and(volumes::publish(&stack, &plan).await)?;
        if args.services.is_empty() {
            remove_unused(&stack, &plan, project).await?;
        }
        if is_detached { Ok(()) } else { logs::follow(&stack, &plan.selected, "").await }
    };
    match signals::unless_stopped(work).await {
        Ok(ended) => ended,
        Err(interrupted) if is_detached => Err(interrupted.into()),
        Err(_) => {
            output::note("stopping; press Ctrl-C again to exit without waiting");
            let is_started = |_, object: &Tree| plan.selected.iter().any(|name| name == service_of(object));
            signals::unless_stopped(stack.remove(is_started)).await?.map(drop)
        }
    }
}

/// Returns whether `up` updates or removes a service.
fn is_replaced(plan: &Plan, args: &Args, service: &str) -> bool {
    let is_in = |names: &[String]| names.iter().any(|name| name == service);
    if is_in(&plan.defined) { is_in(&plan.selected) } else { args.remove_orphans }
}

/// Warns about the services that are no longer in the files. While there are any, a project with policies keeps them.
async fn keep_orphans_apart(stack: &Stack, plan: &mut Plan) -> anyhow::Result<()> {
    let objects = [stack.list(SERVICES).await?, stack.list(DEPLOYMENTS).await?, stack.list(JOBS).await?].concat();
    let mut orphans: BTreeSet<_> = objects.iter().map(service_of).collect();
    orphans.retain(|orphan| !orphan.is_empty() && !plan.defined.iter().any(|name| name == orphan));
    for orphan in &orphans {
        output::note(format!(
            "warning: the service `{orphan}` is no longer in the files; `--remove-orphans` removes it"
        ));
    }
    if !orphans.is_empty() && !stack.list(POLICIES).await?.is_empty() {
        plan.objects.append(&mut plan.spare_policies);
    }
    Ok(())
}

/// Refuses to change an object that belongs to another project or to none, and the claim of another volume.
async fn check_objects(stack: &Stack, plan: &Plan) -> anyhow::Result<()> {
    let namespace = &stack.session.namespace;
    let mut foreign = Vec::new();
    for object in plan.all_objects() {
        let kind = Kind::of(object);
        let name = name_of(object);
        let Some(current) = stack.get(kind, name).await? else { continue };
        let volumes = [&current, object].map(|it| it["metadata"]["annotations"][VOLUME_ANNOTATION].as_str());
        if !stack.owns(&current) {
            foreign.push(format!("{}/{name}", kind.name.to_lowercase()));
        } else if let [Some(old), Some(new)] = volumes
            && old != new
        {
            bail!("the volume `{new}` needs the claim `{name}`, which holds the volume `{old}`\nhint: rename `{new}`");
        }
    }
    if !foreign.is_empty() {
        bail!(
            "the namespace `{namespace}` already has objects that are not part of the project `{}`: {}\nhint: choose \
             another project name with `-p`, or another namespace with `-n`",
            stack.project,
            foreign.join(", ")
        );
    }
    for (kind, name) in &plan.required {
        if stack.get(Kind::named(kind), name).await?.is_none() {
            bail!("the external {kind} `{name}` does not exist\nhint: create it in the namespace `{namespace}`");
        }
    }
    Ok(())
}

async fn start(stack: &Stack, plan: &Plan, args: &Args) -> anyhow::Result<()> {
    for (kind, name) in &plan.required {
        stack.release(Kind::named(kind), name).await?;
    }
    remove_outdated(stack, plan, args).await?;
    let discovery = Discovery::fetch(&stack.session.client).await?;
    let deadline = Instant::now().checked_add(Duration::from_secs(args.wait_timeout));
    let mut launch = Launch { stack, plan, discovery, deadline, notes: BTreeSet::new() };
    for object in &plan.objects {
        launch.apply(object).await?;
    }
    let ports = launch.open_ports().await?;
    launch.start_services(args.wait).await?;
    ports.iter().for_each(output::line);
    for Service { name, workload, .. } in &plan.services {
        status::host_ports(&workload["spec"]["template"])
            .iter()
            .for_each(|port| output::line(format!("{name}: {port}")));
    }
    Ok(())
}

/// Removes the objects that the selected services no longer have or that cannot be updated, and optionally orphans.
async fn remove_outdated(stack: &Stack, plan: &Plan, args: &Args) -> anyhow::Result<()> {
    let is_outdated = |kind: Kind, object: &Tree| {
        let wanted = plan.all_objects().find(|wanted| Kind::of(wanted) == kind && name_of(wanted) == name_of(object));
        match wanted {
            Some(wanted) => kind != CLAIMS && status::needs_replacement(object, wanted),
            None if service_of(object).is_empty() => false,
            None if kind == POLICIES && plan.spare_policies.iter().any(|it| name_of(it) == name_of(object)) => true,
            None => is_replaced(plan, args, service_of(object)),
        }
    };
    stack.remove(is_outdated).await.map(drop)
}

/// Removes the secrets, configs and shared names that nothing uses, not even an orphan or another profile.
async fn remove_unused(stack: &Stack, plan: &Plan, project: &Project) -> anyhow::Result<()> {
    let workloads = [stack.list(DEPLOYMENTS).await?, stack.list(JOBS).await?].concat();
    let external = external_objects(project);
    let is_unused = |kind: Kind, object: &Tree| {
        if kind == SERVICES {
            return is_unused_shared_name(object, &workloads);
        }
        let mut users = workloads.iter().chain(plan.services.iter().map(|service| &service.workload));
        matches!(kind.name, "Secret" | "ConfigMap")
            && !kind.is_listed(object, &external)
            && !users.any(|workload| status::mounts(workload, kind.name, name_of(object)))
    };
    stack.remove(is_unused).await.map(drop)
}

/// The creation of a plan's objects.
struct Launch<'a> {
    stack: &'a Stack,
    plan: &'a Plan,
    discovery: Discovery,
    deadline: Option<Instant>,
    /// The notes that were printed, so that each appears once.
    notes: BTreeSet<String>,
}

/// The project's workloads and Pods at one moment.
struct Snapshot {
    workloads: Vec<Tree>,
    pods: Vec<Tree>,
}

impl Launch<'_> {
    async fn apply(&self, object: &Tree) -> anyhow::Result<()> {
        let applied = match Kind::of(object).name {
            // `apply` keeps a copy in an annotation, which cannot hold a large file.
            "ConfigMap" | "Secret" => self.stack.replace(object).await,
            _ => apply::apply_one(&self.stack.session, &self.discovery, object, DryRun::None).await,
        };
        output::line(applied.with_context(|| format!("applying {} `{}`", Kind::of(object).name, name_of(object)))?);
        Ok(())
    }

    /// Waits until the nodes have opened the published ports, and returns a line for each service that has some.
    async fn open_ports(&self) -> anyhow::Result<Vec<String>> {
        let mut lines = Vec::new();
        let is_published =
            |object: &&Tree| object["spec"]["type"] == "LoadBalancer" || object["spec"]["type"] == "NodePort";
        for object in self.plan.objects.iter().filter(is_published) {
            let service = service_of(object);
            loop {
                let current = self.stack.get(SERVICES, name_of(object)).await?.unwrap_or_default();
                match status::open_ports(&current) {
                    Ok(ports) if ports.is_empty() => self.pause(&format!("the ports of `{service}`")).await?,
                    Ok(ports) => break lines.push(format!("{service}: {}", ports.join(", "))),
                    Err(port) => {
                        // Otherwise the Service would take the port whenever it became free.
                        self.stack.remove(|kind, it| kind == SERVICES && name_of(it) == name_of(object)).await?;
                        return Err(ports::in_use(service, &port));
                    }
                }
            }
        }
        Ok(lines)
    }

    /// Creates each workload when its dependencies are met, and waits until all have started.
    async fn start_services(&mut self, waits_for_health: bool) -> anyhow::Result<()> {
        let mut blocked: Vec<_> = self.plan.services.iter().collect();
        loop {
            let workloads = [self.stack.list(DEPLOYMENTS).await?, self.stack.list(JOBS).await?].concat();
            let snapshot = Snapshot { workloads, pods: self.stack.list(PODS).await? };
            let mut awaited = Vec::new();
            for service in &self.plan.services {
                let name = &service.name;
                if blocked.iter().any(|it| it.name == *name) {
                    if self.may_start(service, &blocked, &snapshot)? {
                        for object in &service.objects {
                            self.apply(object).await?;
                        }
                        blocked.retain(|it| it.name != *name);
                    }
                } else {
                    // Without a health check, a healthy service is one that runs.
                    let condition = if waits_for_health { Condition::Healthy } else { Condition::Started };
                    match self.progress(service, condition, &snapshot) {
                        Progress::Reached => continue,
                        Progress::Failed(why) => bail!("the service `{name}` {why}"),
                        Progress::Pending(_) => {}
                    }
                }
                awaited.push(format!("`{name}`"));
            }
            if awaited.is_empty() {
                return Ok(());
            }
            self.pause(&awaited.join(", ")).await?;
        }
    }

    fn may_start(&mut self, service: &Service, blocked: &[&Service], snapshot: &Snapshot) -> anyhow::Result<bool> {
        let name = &service.name;
        for Dependency { service: other, condition, is_required, .. } in &service.dependencies {
            // An external service is not in the plan.
            let Some(dependency) = self.plan.services.iter().find(|it| it.name == *other) else { continue };
            if blocked.iter().any(|it| it.name == *other) {
                return Ok(false);
            }
            match self.progress(dependency, *condition, snapshot) {
                Progress::Reached => {}
                Progress::Pending(_) => return Ok(false),
                Progress::Failed(why) if *is_required => {
                    bail!("`{name}` depends on the service `{other}`, which {why}")
                }
                Progress::Failed(why) => self.note(format!("warning: `{name}` starts without `{other}`, which {why}")),
            }
        }
        Ok(true)
    }

    fn progress(&mut self, service: &Service, condition: Condition, snapshot: &Snapshot) -> Progress {
        let of = |workload| status::progress(service, condition, workload, &snapshot.pods, dhow_tasks::now());
        let workloads = snapshot.workloads.iter().filter(|workload| service_of(workload) == service.name);
        let progress =
            workloads.map(of).find(|it| matches!(it, Progress::Failed(_))).unwrap_or_else(|| of(&Tree::Null));
        if let Progress::Pending(Some(why)) = &progress {
            self.note(format!("{}: {why}", service.name));
        }
        progress
    }

    fn note(&mut self, text: String) {
        if !self.notes.contains(&text) {
            output::note(&text);
            self.notes.insert(text);
        }
    }

    async fn pause(&self, awaited: &str) -> anyhow::Result<()> {
        if self.deadline.is_some_and(|deadline| Instant::now() > deadline) {
            bail!("timed out waiting for {awaited}\nhint: see `dhow compose ps`, or raise `--wait-timeout`");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }
}
