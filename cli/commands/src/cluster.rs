//! Subcommands for control nodes and for the client.

use crate::kube::Global;
use crate::verbs::{about, admin, debug, develop, objects, serve};
use crate::{output, project};
use clap::Subcommand;
use futures_util::future::LocalBoxFuture;

/// All but the agent's.
#[derive(Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one value of it")]
pub(crate) enum Verb {
    /// Run a whole cluster in this process
    Up(serve::up::Args),
    /// Stop a cluster that is running in the background
    Down(serve::background::Args),
    /// Run a control node
    Server(serve::server::Args),
    /// Create, list or remove join tokens
    Token(admin::token::Args),
    /// List, approve, drain or remove nodes
    Node(admin::node::Args),
    /// Show Sites and their rollouts, update agents, and pause, approve or undo waves
    Fleet(admin::fleet::Args),
    /// List, add, remove or promote control nodes
    Member(admin::member::Args),
    /// Show the state of the control nodes, and what is wrong with the cluster
    Status(admin::status::Args),
    /// List the copies of persistent volumes, move a volume, or promote a stale copy
    Volume(admin::volume::Args),
    /// Back up the cluster's state, and optionally its volumes, to a file or to S3
    Backup(admin::backup::Args),
    /// Restore a control node's data directory, or the data of volumes, from a backup
    Restore(admin::restore::Args),
    /// Make a control node a cluster of its own, after a lost quorum or a damaged store
    Recover(admin::recover::Args),
    /// Issue, list or revoke certificates, or rotate the cluster's CA or token signing key
    Certificate(admin::certificate::Args),
    /// Rotate the key that encrypts the control nodes' data at rest
    Encryption(admin::encryption::Args),
    /// Create a project from a template
    New(develop::new::Args),
    /// Write dhow.toml and manifests for an existing application
    Init(project::Args),
    /// Write the WIT files of WASI and of Dhow's own interfaces
    Wit(develop::wit::Args),
    /// Push a Wasm file or a Spin application to the cluster's registry
    Push(develop::push::Args),
    /// List or remove images in the cluster's registry
    #[command(alias = "images")]
    Image(develop::images::Args),
    /// Show the imports, exports and requirements of an image or a Wasm file
    Inspect(develop::inspect::Args),
    /// Run an image, a Wasm file or a Spin application as a Deployment, or once as a Job
    Run(develop::run::Args),
    /// Run a project on a local cluster, and rebuild it on each save
    Dev(develop::dev::Args),
    /// Build a project with its own toolchain
    Build(project::Args),
    /// Build a project and apply it to the current cluster
    Deploy(develop::deploy::Args),
    /// Build a project, start it in a sandbox, and report what happens
    Doctor(develop::doctor::Args),
    /// Update the adapters that `dhow new` copied into a project
    Refresh(develop::refresh::Args),
    /// Run a Compose file, or convert it to Kubernetes YAML
    Compose(develop::compose::Args),
    /// List or print objects
    Get(objects::get::Args),
    /// Show the details of an object, with its events
    Describe(objects::describe::Args),
    /// Show why the scheduler chose a Pod's node, or why it found none
    #[command(alias = "explain")]
    Scheduling(debug::scheduling::Args),
    /// Create or update objects from manifest files
    Apply(objects::apply::Args),
    /// Delete objects
    Delete(objects::delete::Args),
    /// Print a container's log, or search the logs of many Pods
    Logs(debug::logs::Args),
    /// Run a command in a container
    Exec(debug::exec::Args),
    /// Copy files to or from a container
    Cp(debug::cp::Args),
    /// Forward local ports to a Pod
    PortForward(debug::port_forward::Args),
    /// Run a local proxy that reaches Services by name and Pods by address
    Connect(debug::connect::Args),
    /// Show the CPU and memory usage of nodes or Pods
    Top(debug::top::Args),
    /// Open the web dashboard
    Ui(objects::ui::Args),
    /// Download the core dump of a container that trapped
    Coredump(debug::coredump::Args),
    /// Set the number of replicas
    Scale(objects::scale::Args),
    /// Watch, list, undo, restart or pause rollouts
    Rollout(objects::rollout::Args),
    /// Update container images
    Set(objects::set::Args),
    /// Print a shell completion script
    Completion(about::completion::Args),
    /// Show the client and cluster versions
    Version(about::version::Args),
}

/// Runs a verb.
pub(crate) async fn dispatch(verb: Verb, global: &Global) -> anyhow::Result<()> {
    // Boxing keeps the commands from being inlined into one huge function.
    let command: LocalBoxFuture<'_, anyhow::Result<()>> = match verb {
        Verb::Up(args) => Box::pin(serve::up::run(args, global)),
        Verb::Down(args) => Box::pin(serve::background::stop(args)),
        Verb::Server(args) => Box::pin(serve::server::run(args, global)),
        Verb::Token(args) => Box::pin(admin::token::run(args, global)),
        Verb::Node(args) => Box::pin(admin::node::run(args, global)),
        Verb::Fleet(args) => Box::pin(admin::fleet::run(args, global)),
        Verb::Member(args) => Box::pin(admin::member::run(args, global)),
        Verb::Volume(args) => Box::pin(admin::volume::run(args, global)),
        Verb::Status(args) => Box::pin(admin::status::run(args, global)),
        Verb::Backup(args) => Box::pin(admin::backup::run(args, global)),
        Verb::Recover(args) => Box::pin(admin::recover::run(args)),
        Verb::Restore(args) => Box::pin(admin::restore::run(args, global)),
        Verb::Certificate(args) => Box::pin(admin::certificate::run(args, global)),
        Verb::Encryption(args) => Box::pin(admin::encryption::run(args, global)),
        Verb::New(args) => return develop::new::run(&args),
        Verb::Init(args) => return develop::init::run(&args),
        Verb::Refresh(args) => return develop::refresh::run(&args),
        Verb::Wit(args) => return develop::wit::run(&args),
        Verb::Push(args) => Box::pin(develop::push::run(args, global)),
        Verb::Image(args) => Box::pin(develop::images::run(args, global)),
        Verb::Inspect(args) => Box::pin(develop::inspect::run(args, global)),
        Verb::Run(args) => Box::pin(develop::run::run(args, global)),
        Verb::Dev(args) => Box::pin(develop::dev::run(args, global)),
        Verb::Build(args) => Box::pin(develop::build::run(args)),
        Verb::Deploy(args) => Box::pin(develop::deploy::run(args, global)),
        Verb::Doctor(args) => Box::pin(develop::doctor::run(args, global)),
        Verb::Compose(args) => Box::pin(develop::compose::run(args, global)),
        Verb::Get(args) => Box::pin(only_printing(objects::get::run(args, global))),
        Verb::Describe(args) => Box::pin(objects::describe::run(args, global)),
        Verb::Scheduling(args) => Box::pin(debug::scheduling::run(args, global)),
        Verb::Apply(args) => Box::pin(objects::apply::run(args, global)),
        Verb::Delete(args) => Box::pin(objects::delete::run(args, global)),
        Verb::Logs(args) => Box::pin(only_printing(debug::logs::run(args, global))),
        Verb::Exec(args) => Box::pin(debug::exec::run(args, global)),
        Verb::Cp(args) => Box::pin(debug::cp::run(args, global)),
        Verb::PortForward(args) => Box::pin(debug::port_forward::run(args, global)),
        Verb::Connect(args) => Box::pin(debug::connect::run(args, global)),
        Verb::Top(args) => Box::pin(debug::top::run(args, global)),
        Verb::Ui(args) => Box::pin(objects::ui::run(args, global)),
        Verb::Coredump(args) => Box::pin(debug::coredump::run(args, global)),
        Verb::Scale(args) => Box::pin(objects::scale::run(args, global)),
        Verb::Rollout(args) => Box::pin(objects::rollout::run(args, global)),
        Verb::Set(args) => Box::pin(objects::set::run(args, global)),
        Verb::Completion(args) => return about::completion::run(&args),
        Verb::Version(args) => Box::pin(about::version::run(args, global)),
    };
    command.await
}

/// Runs a command that has nothing left to do once its output has failed.
async fn only_printing(command: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    output::unless_failed(command).await.unwrap_or(Ok(()))
}
