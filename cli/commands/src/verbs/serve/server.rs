//! `dhow server`: runs a control node.

pub(crate) mod address;
mod chart;
mod duties;
mod tokens;

use crate::flags::compile::CompileArgs;
use crate::flags::spans::SpanArgs;
use crate::flags::{access, acme, ranges};
use crate::kube::Global;
use crate::verbs::serve::Permanent;
use crate::{kubeconfig, output, paths, signals};
use address::Address;
use anyhow::Context as _;
use dhow_cli_core::kubeconfig::Current;
use dhow_client::Client;
use dhow_diagnosis::StartReason;
use dhow_engine::{CodeSettings, Compiler, LoadError, Refusals};
use dhow_server::{BackupConfig, Bucket, Compile, CompileJob, CompileRefusal, Config, Join, Server, ServerError};
use dhow_spans::Tracer;
use dhow_types::Chain;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long a predecessor that was killed a moment ago may keep its address and data directory: the kernel takes
/// that long to tear down a large process.
const PREDECESSOR: Duration = Duration::from_secs(5);

/// How long between two attempts to take them over.
const RETRY: Duration = Duration::from_millis(50);

const DEFAULT_BIND: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 6443);

#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    control: ControlArgs,
    /// Run as a witness, which votes but stores no objects; for a third site in addition to two full control nodes
    #[arg(long, conflicts_with_all = ["agent_token_file", "control_token_file"])]
    witness: bool,
    #[command(flatten)]
    chart: chart::ChartArgs,
}

/// The options of a control node, for `dhow server` and `dhow up`.
#[derive(clap::Args)]
pub(crate) struct ControlArgs {
    /// The directory for the state, certificates and images [default: $XDG_DATA_HOME/dhow or ~/.local/share/dhow]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The address that the API listens on; it must be reachable from other control nodes [default: 127.0.0.1:6443, or with --defaults the address of the last start]
    #[arg(long, value_name = "IP:PORT")]
    bind: Option<SocketAddr>,
    /// An additional name or address for the API server's certificate; can be repeated
    #[arg(long = "tls-san", value_name = "NAME")]
    tls_sans: Vec<String>,
    /// Join the cluster of this control node, on the first start or after losing the data; without this option, the
    /// first start creates a new cluster. On later starts, it tells where a member is whose address has changed
    #[arg(long, value_name = "https://HOST:PORT")]
    join: Option<String>,
    /// A token from `dhow member add` or `dhow token create --control`; required only on the first start
    #[arg(long, env = "DHOW_TOKEN", value_name = "TOKEN")]
    token: Option<String>,
    /// The name of this control node [default: the hostname]
    #[arg(long)]
    name: Option<String>,
    /// Record in this file, outside the data directory, that this machine is a member. While the file exists, an empty
    /// data directory does not become a new cluster
    #[arg(long, env = "DHOW_MEMBERSHIP_FILE", value_name = "FILE")]
    membership_file: Option<PathBuf>,
    #[command(flatten)]
    pools: crate::flags::pools::Args,
    /// Hours between automatic backups to the data directory; 0 disables them
    #[arg(long, default_value_t = 24, value_name = "HOURS")]
    backup_hours: u32,
    /// Number of automatic backups to keep
    #[arg(long, default_value_t = 7, value_name = "NUMBER")]
    backups_kept: usize,
    /// Also upload the automatic backups, with images, to this S3 bucket. Reads AWS_ACCESS_KEY_ID,
    /// AWS_SECRET_ACCESS_KEY, AWS_SESSION_TOKEN and AWS_REGION, or the keys in AWS_SHARED_CREDENTIALS_FILE
    #[arg(long, value_name = "https://HOST/BUCKET[/PREFIX]")]
    backup_s3_url: Option<String>,
    /// Include the data of local and replicated volumes in those uploads
    #[arg(long, requires = "backup_s3_url")]
    backup_volumes: bool,
    /// How to place Pods that do not specify a scheduler: `spread` them across nodes, or `pack` them onto as few as
    /// possible
    #[arg(long, value_enum, default_value = "spread", value_name = "PROFILE")]
    scheduler_profile: SchedulerProfile,
    #[command(flatten)]
    ranges: ranges::RangeArgs,
    #[command(flatten)]
    acme: acme::AcmeArgs,
    #[command(flatten)]
    access: access::AccessArgs,
    #[command(flatten)]
    pub(crate) spans: SpanArgs,
    #[command(flatten)]
    pub(crate) compile_limits: CompileArgs,
    /// The memory that stored objects may take, such as 2Gi; the process needs up to four times as much [default: an
    /// eighth of the memory]
    #[arg(long, value_name = "SIZE", value_parser = parse_store_limit)]
    store_limit: Option<usize>,
    #[command(flatten)]
    tokens: tokens::TokenArgs,
    /// Lifetime of the certificates that this control node issues; for tests, which cannot wait a year
    #[arg(long, hide = true, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(3..))]
    certificate_seconds: Option<u32>,
}

/// Where pods go that choose no scheduler.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum SchedulerProfile {
    Spread,
    Pack,
}

fn parse_store_limit(text: &str) -> Result<usize, String> {
    let bytes =
        usize::try_from(dhow_node::parse_size(text)?).ok().filter(|bytes| (16 << 20..usize::MAX / 8).contains(bytes));
    bytes.ok_or_else(|| "expected at least 16Mi, such as 2Gi".to_owned())
}

impl ControlArgs {
    pub(crate) fn data_dir(&self) -> anyhow::Result<PathBuf> {
        self.data_dir.clone().map_or_else(paths::data_dir, Ok)
    }

    /// Returns whether the options name this control node or another one to join.
    pub(crate) fn is_one_of_several(&self) -> bool {
        self.name.is_some() || self.join.is_some()
    }

    pub(crate) fn config(&self, data_dir: &Path, spans: &Tracer) -> anyhow::Result<Config> {
        let former = if self.bind.is_none() { Address::load(data_dir)? } else { None };
        let mut config =
            Config::new(state_dir(data_dir), self.bind.or(former.as_ref().map(|it| it.bind)).unwrap_or(DEFAULT_BIND));
        config.tls_sans =
            former.filter(|_| self.tls_sans.is_empty()).map_or_else(|| self.tls_sans.clone(), |it| it.tls_sans);
        config.name.clone_from(&self.name);
        config.membership_file.clone_from(&self.membership_file);
        self.pools.configure(&mut config)?;
        self.ranges.configure(&mut config);
        if let Some(url) = &self.backup_s3_url {
            anyhow::ensure!(
                self.backup_hours > 0,
                "--backup-s3-url needs automatic backups: set --backup-hours above 0"
            );
            let env = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
            config.backup_bucket =
                Some(Bucket::new(url, env).map_err(|why| anyhow::anyhow!("--backup-s3-url: {why}"))?);
            if url.starts_with("http:") {
                tracing::warn!("backups contain the cluster's keys and are uploaded without TLS: use an https URL");
            }
        }
        self.acme.configure(&mut config);
        self.access.configure(&mut config, data_dir);
        // A control node that has joined needs no token any more: that one is missing is told by the join itself.
        let token = self.token.clone().or(self.tokens.read()?.control).unwrap_or_default();
        config.join = self.join.clone().map(|server| Join { server, token });
        config.spans = spans.clone();
        let compiler = self.compile_limits.limits().compiler();
        let refusals = Refusals::default();
        config.compile = Some(Compile::new(move |job| compile_for_agents(&compiler, &refusals, job)));
        config.packs_pods = self.scheduler_profile == SchedulerProfile::Pack;
        config.store_bytes_max = self.store_limit.unwrap_or(config.store_bytes_max);
        if let Some(seconds) = self.certificate_seconds {
            config.certificate_life = Duration::from_secs(seconds.into());
        }
        config.backups = BackupConfig {
            every: (self.backup_hours > 0).then(|| Duration::from_secs(u64::from(self.backup_hours) * 3600)),
            kept: self.backups_kept,
            volumes: self.backup_volumes,
            volume_options: Some("`--backup-s3-url` and, without the safe defaults, `--backup-volumes`"),
        };
        Ok(config)
    }

    /// Starts a control node outside the chart.
    pub(crate) async fn start(&self, config: Config, data_dir: &Path, kubeconfig: &Path) -> anyhow::Result<Server> {
        self.tokens.check_labels()?;
        let address = Address::of(&config);
        let server = start(config, kubeconfig)
            .await
            .map_err(|err| Permanent::mark_if(ends_every_start(&err), with_hint(err, data_dir, address.bind)))?;
        Address::save(server.has_defaults().then_some(address), data_dir).unwrap_or_else(|err| output::error(&err));
        Ok(server)
    }

    /// Does what a running control node needs its options for. Never ends.
    pub(crate) async fn attend(&self, server: &Server, global: &Global, address: Address) {
        let remember = async {
            if !server.has_defaults() {
                let saved = async { address.save_when_adopted(server, &self.data_dir()?).await };
                saved.await.unwrap_or_else(|err| output::error(&err));
            }
        };
        tokio::join!(
            remember,
            duties::run(server, &self.tokens, None),
            duties::store_options(server, global.options.as_deref())
        );
    }
}

pub(crate) async fn run(Args { control, witness, chart }: Args, global: &Global) -> anyhow::Result<()> {
    let spans = control.spans.start()?;
    let data_dir = control.data_dir()?;
    let kubeconfig = kubeconfig::checked_path(global.kubeconfig.as_ref(), &data_dir)?;
    let mut config = control.config(&data_dir, &spans.tracer)?;
    let bind = config.bind;
    let chart = chart::Chart::new(chart, &data_dir)?;
    config.witness = witness;
    let address = Address::of(&config);
    let server = match &chart {
        Some(chart) => {
            config.backups.volume_options = Some("the chart's values `backups.s3.url` and `backups.s3.volumes`");
            // The first process of a container ignores signals for which it has no handler.
            signals::unless_stopped(chart.start(&config, &kubeconfig, control.tokens.read()?.control.as_deref()))
                .await??
        }
        None => control.start(config, &data_dir, &kubeconfig).await?,
    };
    let attend = async {
        match chart {
            None if !witness => control.attend(&server, global, address).await,
            chart => duties::run(&server, &control.tokens, chart).await,
        }
    };
    let served = tokio::select! {
        served = serve(&server, &kubeconfig) => served,
        () = attend => Ok(()),
    };
    server.stop().await;
    spans.stop().await;
    served.map_err(|err| with_hint(err, &data_dir, bind))
}

/// Adds the one command that brings a control node back whose data is lost.
pub(crate) fn with_hint(err: anyhow::Error, data_dir: &Path, bind: SocketAddr) -> anyhow::Error {
    let lost = err.chain().find_map(|cause| match cause.downcast_ref() {
        Some(ServerError::Lost { rebuild, .. }) => Some(rebuild.hint(data_dir, bind)),
        _ => None,
    });
    match lost {
        Some(hint) => anyhow::anyhow!("{err:#}\nhint: {hint}"),
        None => err,
    }
}

async fn serve(server: &Server, kubeconfig: &Path) -> anyhow::Result<()> {
    let stop = signals::stop_requested();
    announce(server, kubeconfig)?;
    output::announce(format!("ready: {}", server.url()));
    tokio::select! {
        stopped = stop => stopped.context("waiting for signals"),
        () = keep_kubeconfig(server, kubeconfig) => Ok(()),
        why = server.ended() => Err(Permanent::mark_if(why.is_permanent(), why.into())),
    }
}

/// Whether an error of [`start`] is permanent. A loss is so only there: after one at run time, the next start may rejoin.
fn ends_every_start(err: &anyhow::Error) -> bool {
    err.downcast_ref().is_some_and(|err: &ServerError| err.is_permanent() || matches!(err, ServerError::Lost { .. }))
}

/// Adds the cluster to the kubeconfig, and makes it the current context, as kind does.
pub(crate) fn write_kubeconfig(server: &Server, path: &Path) -> anyhow::Result<()> {
    tokio::task::block_in_place(|| kubeconfig::write(path, &server.admin_kubeconfig(), Current::Switch))
}

/// Writes the kubeconfig, and prints what the start has found.
pub(crate) fn announce(server: &Server, path: &Path) -> anyhow::Result<()> {
    write_kubeconfig(server, path)?;
    if let Some(aside) = server.set_aside() {
        output::announce(format!("previous data: {} (delete it when you no longer need it)", aside.display()));
    }
    output::announce(format!("kubeconfig: {}", path.display()));
    if let Some(why) = server.outage() {
        output::announce(format!("not serving yet: {why}"));
    }
    Ok(())
}

/// Renews the cluster's entries in the kubeconfig whenever control nodes come or go, or its certificate was renewed. Never
/// ends.
pub(crate) async fn keep_kubeconfig(server: &Server, path: &Path) {
    const DUTY: &str = "updating the kubeconfig";
    let mut kubeconfigs = server.kubeconfigs();
    loop {
        // The channel closes only when the server stops, and the caller then drops this future.
        tokio::select! {
            Ok(()) = kubeconfigs.changed() => {}
            () = server.duties().until_retry(DUTY) => {}
        }
        let text = kubeconfigs.borrow_and_update().clone();
        let written = tokio::task::block_in_place(|| kubeconfig::write(path, &text, Current::Keep));
        server.duties().report(DUTY, written.map_err(|err| format!("{err:#}")));
    }
}

/// Where a control node keeps its part of a data directory.
pub(crate) fn state_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("server")
}

/// How a control node compiles for agents that cannot: as an agent does for itself.
fn compile_for_agents(compiler: &Compiler, refusals: &Refusals, job: &CompileJob) -> Result<String, CompileRefusal> {
    let settings: CodeSettings = job.settings.parse().map_err(CompileRefusal::Settings)?;
    let what = format!("{} for {settings}", job.digest);
    let compiled = match refusals.find(&what, Instant::now()) {
        Some(refusal) => Err(refusal),
        None => {
            let compiled = compiler.compile_for(&settings, &job.program, &job.code);
            compiled.inspect_err(|error| refusals.note(&what, error, Instant::now()))
        }
    };
    compiled.map_err(|error| match error {
        LoadError::OtherSettings { .. } => CompileRefusal::Settings(Chain(&error).to_string()),
        LoadError::Io { .. } | LoadError::Failed { .. } | LoadError::TimedOut { .. } => {
            CompileRefusal::Failed(StartReason::CompilerStarved.attach(&Chain(&error).to_string()))
        }
        LoadError::TooCostly { .. } => {
            CompileRefusal::Program(StartReason::CompilerLimit.attach(&format!("on the control node, {error}")))
        }
        // The agent says the rest.
        LoadError::Compile { detail } => CompileRefusal::Program(detail),
        _ => CompileRefusal::Program(Chain(&error).to_string()),
    })
}

/// Starts a control node. `kubeconfig` is that of the cluster, by which a process that runs already is known.
pub(crate) async fn start(config: Config, kubeconfig: &Path) -> anyhow::Result<Server> {
    let deadline = Instant::now() + PREDECESSOR;
    let mut told = false;
    loop {
        match Server::start(config.clone()).await {
            Err(err) if err.is_in_use() && Instant::now() < deadline => {
                if !std::mem::replace(&mut told, true) {
                    tracing::debug!(err = %Chain(&err), "another process is blocking startup");
                    let patience = PREDECESSOR.as_secs();
                    output::note(format!(
                        "another process is blocking startup; waiting up to {patience} s for it to exit"
                    ));
                }
                tokio::time::sleep(RETRY).await;
            }
            Err(err) if err.is_in_use() => return Err(in_the_way(err, &config, kubeconfig).await),
            started => {
                return started
                    .with_context(|| format!("starting the control node in `{}`", config.data_dir.display()));
            }
        }
    }
}

/// Says which process has the address or the data directory.
async fn in_the_way(err: ServerError, config: &Config, kubeconfig: &Path) -> anyhow::Error {
    if let Some(url) = running(kubeconfig).await {
        let kubeconfig = kubeconfig.display();
        let data_dir = config.data_dir.parent().unwrap_or(&config.data_dir).display();
        return anyhow::anyhow!(
            "this cluster is already running at {url}\nhint: export KUBECONFIG={kubeconfig}, or stop it with \
             `dhow down --data-dir {data_dir}`"
        );
    }
    let hint = match &err {
        ServerError::Bind { address, .. } => {
            format!("another program is listening on {address}: choose another address with --bind")
        }
        _ => "stop the other process, or choose another directory with --data-dir".to_owned(),
    };
    anyhow::anyhow!("starting the control node in `{}`: {}\nhint: {hint}", config.data_dir.display(), Chain(&err))
}

/// How long a cluster that runs may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The address of the cluster that a kubeconfig names, if it answers.
async fn running(kubeconfig: &Path) -> Option<String> {
    let client = Client::new(dhow_client::Config::from_kubeconfig(kubeconfig).ok()?).ok()?;
    tokio::time::timeout(ANSWER_TIMEOUT, client.get("/version")).await.ok()?.ok()?;
    Some(client.server().to_owned())
}
