//! A cluster in this process and in a temporary folder, whose Pods are isolated and observed.

use crate::apply::{DryRun, apply_one};
use crate::kube::{Discovery, Global, Session};
use crate::project::rollout::node_summary;
use crate::verbs::serve::server;
use anyhow::Context as _;
use dhow_api::meta;
use dhow_cli_core::doctor::Level;
use dhow_cli_core::doctor::observation::{Observation, PATIENCE};
use dhow_cli_core::doctor::plan::{Plan, Run};
use dhow_cli_core::project::rollout::{container_statuses, has_crashed, is_running};
use dhow_cli_core::project::start::{self, Sample, Start};
use dhow_node::{Builder, JoinedIdentity, Node, Thresholds};
use dhow_server::Server;
use dhow_switch::Proto;
use dhow_types::Uid;
use futures_util::future::try_join_all;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

const NODE: &str = "sandbox";
const PODS: &str = "/api/v1/namespaces/default/pods";
/// The default thresholds would keep Pods from starting on a developer's full disk.
const EVICTION: &str = "memory.available<100Mi,nodefs.available<100Mi";
/// The time until a Pod must run, which is ample for the quick code of the largest program. After it, the result is unknown.
const START_TIMEOUT: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_millis(100);
/// The time for a crash that follows the request to show.
const AFTERMATH: Duration = Duration::from_secs(1);
/// The last lines of a container's output that are read. The rotation of its log bounds their size.
const OUTPUT_LINES_MAX: usize = 1000;

/// The starts of the names of the engine's threads that run guests and their file operations.
const GUEST_THREADS: [&str; 3] = ["dhow-guests", "dhow-slow-", "dhow-aside"];

/// The parts that have started. They outlive an interrupted check, so that they stop in order.
#[derive(Default)]
pub(super) struct Cluster {
    node: Option<Node>,
    server: Option<Server>,
    directory: Option<tempfile::TempDir>,
}

pub(super) struct Sandbox<'a> {
    node: &'a Node,
    pub(super) session: Session,
}

impl Cluster {
    pub(super) async fn start(&mut self) -> anyhow::Result<Sandbox<'_>> {
        let private = std::fs::Permissions::from_mode(0o700);
        let directory = tempfile::Builder::new().prefix("dhow-doctor-").permissions(private).tempdir()?;
        let directory = self.directory.insert(directory).path();
        let ip = Ipv4Addr::LOCALHOST;
        let kubeconfig = directory.join("kubeconfig");
        let config = dhow_server::Config::new(server::state_dir(directory), (ip, 0).into());
        let server = self.server.insert(server::start(config, &kubeconfig).await?);
        server::write_kubeconfig(server, &kubeconfig)?;
        let identity = server.issue_node_identity(NODE)?;
        let joined = JoinedIdentity { server: server.url(), ca_pem: server.ca_pem().to_owned(), identity };
        let builder = Builder::new(server.url(), directory.join(NODE)).joined(NODE, joined).node_ip(ip.into());
        let builder = builder.close_ports().eviction(Thresholds::parse(EVICTION).expect("the thresholds are valid"));
        let node = self.node.insert(builder.log_retention(Duration::ZERO, 0).start().await?);
        let (switch, engine) = node.parts();
        switch.isolate();
        engine.observe();
        timeout(START_TIMEOUT, node.ready()).await.context("waiting for its node")?;
        Ok(Sandbox { node, session: Global { kubeconfig: Some(kubeconfig), ..Global::default() }.session()? })
    }

    pub(super) async fn stop(self) {
        if let Some(node) = self.node {
            node.stop_now().await;
        }
        if let Some(server) = self.server {
            server.stop().await;
        }
    }
}

impl Sandbox<'_> {
    /// Runs the migrations in turn, and then all other Pods together, because they may call each other.
    pub(super) async fn run<'a>(&self, plan: &'a Plan) -> anyhow::Result<Vec<(&'a Run, Observation)>> {
        let discovery = Discovery::fetch(&self.session.client).await?;
        for object in &plan.objects {
            apply_one(&self.session, &discovery, object, DryRun::None).await.context("applying the manifests")?;
        }
        let mut started = Vec::new();
        for group in plan.runs.chunk_by(|one, next| !one.is_first && !next.is_first) {
            started.extend(try_join_all(group.iter().map(|run| self.start(run, &discovery))).await?);
        }
        try_join_all(plan.runs.iter().zip(started).map(|(run, seen)| self.finish(run, seen))).await
    }

    /// Removes the Pods, so that another plan can run. Their claims keep their files, as in a deployment.
    pub(super) async fn clear(&self, plan: &Plan) -> anyhow::Result<()> {
        self.session.client.delete(PODS, Some(&serde_json::json!({"gracePeriodSeconds": 1}))).await?;
        while !meta::list(&self.session.client.get(PODS).await?, "items").is_empty() {
            sleep(POLL).await;
        }
        for run in &plan.runs {
            *self.node.parts().1.written_files(meta::name(&run.pod)).unwrap_or_default().lock() = Default::default();
        }
        Ok(())
    }

    async fn start(&self, run: &Run, discovery: &Discovery) -> anyhow::Result<Observation> {
        let mut seen = Observation::default();
        if let Some(workload) = &run.workload
            && let Err(err) = apply_one(&self.session, discovery, workload, DryRun::Server).await
        {
            seen.obstacle = Some((Level::Change, format!("its manifest is invalid: {err:#}")));
        } else if let Err(err) = self.session.client.create(PODS, &run.pod).await {
            seen.obstacle = Some((Level::Fails, format!("its Pod is refused: {err}")));
        }
        let created = Instant::now();
        let mut began = None;
        let mut sleeps = Vec::new();
        while seen.obstacle.is_none() && !seen.has_settled(run) {
            sleep(POLL).await;
            self.look(run, &mut seen).await?;
            // A program that is being compiled has not begun.
            let is_created =
                container_statuses(&seen.pod).all(|it| it["state"]["waiting"]["reason"] != "ContainerCreating");
            began = (is_running(&seen.pod) && is_created).then(|| began.unwrap_or_else(Instant::now));
            sleeps.push(are_guests_asleep());
            match began.map(|began| began.elapsed()) {
                Some(age) if seen.start.is_due(age) => {
                    let summary = node_summary(&self.session, NODE).await?;
                    let cpu = start::statistics(&summary, &seen.pod).and_then(start::cpu_time).unwrap_or_default();
                    // Polling on a busy machine keeps a thread waiting for its turn for much of the time.
                    let has_slept = 3 * sleeps.iter().filter(|is_asleep| **is_asleep).count() >= sleeps.len();
                    seen.start.add(Sample { age, cpu, has_slept: Some(has_slept) });
                    sleeps.clear();
                }
                Some(_) => {}
                None => seen.start = Start::default(),
            }
            if let Some(problem) = dhow_diagnosis::container_failure(&seen.pod).filter(|_| !has_crashed(&seen.pod)) {
                seen.obstacle = Some((Level::Fails, format!("does not start: {}", problem.cause)));
            } else if began.is_none() && created.elapsed() > START_TIMEOUT {
                seen.obstacle = Some((Level::Unchecked, format!("has not started after {START_TIMEOUT:?}")));
            }
        }
        Ok(seen)
    }

    /// Sends a request, without which a handler runs none of its code, and reads the output.
    async fn finish<'a>(&self, run: &'a Run, mut seen: Observation) -> anyhow::Result<(&'a Run, Observation)> {
        if let Some(port) = seen.port(run) {
            let mut answer = Vec::new();
            let exchange = async {
                let mut stream = self.node.parts().0.dial_pod(&Uid::new(meta::uid(&seen.pod)), port)?;
                let request =
                    format!("GET {} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n", run.path(port));
                stream.write_all(request.as_bytes()).await?;
                (&mut stream).take("HTTP/1.1 200".len() as u64).read_to_end(&mut answer).await?;
                anyhow::Ok(stream)
            };
            // A failure shows as an empty answer.
            let _open = timeout(PATIENCE, exchange).await;
            seen.answer = Some((port, answer));
            sleep(AFTERMATH).await;
        }
        if seen.obstacle.is_none() {
            self.look(run, &mut seen).await?;
        }
        for status in container_statuses(&seen.pod).filter(|status| status["state"]["waiting"].is_null()) {
            let pod = meta::name(&run.pod);
            let name = meta::text(status, "name");
            let path = format!("{PODS}/{pod}/log?container={name}&tailLines={OUTPUT_LINES_MAX}");
            // A container that could not start has no log.
            let log = self.session.client.text(http::Method::GET, &path, None).await.unwrap_or_default();
            seen.output += &String::from_utf8_lossy(&log);
            // Only a running handler has this page.
            let path = format!("/dhow/v1/fault?namespace=default&pod={pod}&container={name}");
            seen.has_fault |= self.session.client.get(&path).await.is_ok_and(|fault| fault.is_object());
        }
        Ok((run, seen))
    }

    async fn look(&self, run: &Run, seen: &mut Observation) -> anyhow::Result<()> {
        let name = meta::name(&run.pod);
        let (switch, engine) = self.node.parts();
        seen.pod = self.session.client.get(&format!("{PODS}/{name}")).await?;
        let sockets = switch.pod(&Uid::new(meta::uid(&seen.pod))).map(|net| net.listeners()).unwrap_or_default();
        seen.listeners = sockets.into_iter().filter(|(proto, _)| *proto == Proto::Tcp).map(|it| it.1).collect();
        seen.unreached = switch.unreached(name);
        let files = engine.written_files(name).unwrap_or_default().lock().clone();
        (seen.files_in_volumes, seen.unsaved_files) = (files.in_volumes, files.unsaved);
        Ok(())
    }
}

/// Checks that no guest of this process runs, or waits for a processor or the disk.
fn are_guests_asleep() -> bool {
    let threads = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    // Each is `ID (NAME) STATE ...`.
    let mut states = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok());
    !states.any(|state| {
        let parts = state.split_once('(').and_then(|(_, rest)| rest.rsplit_once(") "));
        parts.is_some_and(|(name, rest)| GUEST_THREADS.iter().any(|it| name.starts_with(it)) && !rest.starts_with('S'))
    })
}
