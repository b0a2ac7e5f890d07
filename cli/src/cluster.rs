//! Subcommands for control nodes and for the client.

use crate::kube::Global;
use crate::{project, verbs};
use clap::Subcommand;
use futures_util::future::LocalBoxFuture;

/// All but the agent's.
#[derive(Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one value of it")]
pub(crate) enum Verb {
    /// Run a whole cluster in this process
    Up(verbs::up::Args),
    /// Stop a cluster that is running in the background
    Down(verbs::background::Args),
    /// Run a control node
    Server(verbs::server::Args),
    /// Create, list or delete join tokens
    Token(verbs::token::Args),
    /// Remove a node and revoke its access
    Node(verbs::node::Args),
    /// List, add, remove or promote control nodes
    Member(verbs::member::Args),
    /// Show the state of the control nodes, and what is wrong with the cluster
    Status(verbs::status::Args),
    /// List the copies of persistent volumes, move a volume, or promote a stale copy
    Volume(verbs::volume::Args),
    /// Back up the cluster's state, and optionally its volumes, to a file or to S3
    Backup(verbs::backup::Args),
    /// Restore a control node's data directory, or the data of volumes, from a backup
    Restore(verbs::restore::Args),
    /// Make a surviving control node a cluster of its own, after the quorum is lost
    Recover(verbs::recover::Args),
    /// List the cluster's certificates, or rotate its CA or token signing key
    Certificate(verbs::certificate::Args),
    /// Rotate the key that encrypts the control nodes' data at rest
    Encryption(verbs::encryption::Args),
    /// Create a project from a template
    New(verbs::new::Args),
    /// Write the WIT files of WASI and of Dhow's own interfaces
    Wit(verbs::wit::Args),
    /// Push a Wasm file or a Spin application to the cluster's registry
    Push(verbs::push::Args),
    /// List or remove images in the cluster's registry
    Images(verbs::images::Args),
    /// Show the imports, exports and requirements of an image or a Wasm file
    Inspect(verbs::inspect::Args),
    /// Run an image, a Wasm file or a Spin application as a Deployment with a Service, or update it
    Run(verbs::run::Args),
    /// Run a project on a local cluster, and rebuild it on each save
    Dev(verbs::dev::Args),
    /// Build a project with its own toolchain
    Build(project::Args),
    /// Build a project and apply it to the current cluster
    Deploy(verbs::deploy::Args),
    /// Check that the tools of a project are installed
    Doctor(project::Args),
    /// Run a Compose file, or convert it to Kubernetes YAML
    Compose(verbs::compose::Args),
    /// List or print objects
    Get(verbs::get::Args),
    /// Show the details of an object, with its events
    Describe(verbs::describe::Args),
    /// Show why the scheduler chose a Pod's node, or why it found none
    Explain(verbs::explain::Args),
    /// Create or update objects from manifest files
    Apply(verbs::apply::Args),
    /// Delete objects
    Delete(verbs::delete::Args),
    /// Print a container's log, or search the logs of many Pods
    Logs(verbs::logs::Args),
    /// Run a command in a container
    Exec(verbs::exec::Args),
    /// Copy files to or from a container
    Cp(verbs::cp::Args),
    /// Forward local ports to a Pod
    PortForward(verbs::port_forward::Args),
    /// Run a local proxy that reaches Services by name and Pods by address
    Connect(verbs::connect::Args),
    /// Show the CPU and memory usage of nodes or Pods
    Top(verbs::top::Args),
    /// Open the web dashboard
    Ui(verbs::ui::Args),
    /// Download the core dump of a container that trapped
    Coredump(verbs::coredump::Args),
    /// Set the number of replicas
    Scale(verbs::scale::Args),
    /// Watch, list, undo, restart or pause rollouts
    Rollout(verbs::rollout::Args),
    /// Update container images
    Set(verbs::set::Args),
    /// Print a shell completion script
    Completion(verbs::completion::Args),
    /// Show the client and cluster versions
    Version(verbs::version::Args),
}

/// Runs a verb.
pub(crate) async fn dispatch(verb: Verb, global: &Global) -> anyhow::Result<()> {
    // Boxing keeps the commands from being inlined into one huge function.
    let command: LocalBoxFuture<'_, anyhow::Result<()>> = match verb {
        Verb::Up(args) => Box::pin(verbs::up::run(args, global)),
        Verb::Down(args) => Box::pin(verbs::background::stop(args)),
        Verb::Server(args) => Box::pin(verbs::server::run(args, global)),
        Verb::Token(args) => Box::pin(verbs::token::run(args, global)),
        Verb::Node(args) => Box::pin(verbs::node::run(args, global)),
        Verb::Member(args) => Box::pin(verbs::member::run(args, global)),
        Verb::Volume(args) => Box::pin(verbs::volume::run(args, global)),
        Verb::Status(args) => Box::pin(verbs::status::run(args, global)),
        Verb::Backup(args) => Box::pin(verbs::backup::run(args, global)),
        Verb::Recover(args) => Box::pin(verbs::recover::run(args)),
        Verb::Restore(args) => Box::pin(verbs::restore::run(args, global)),
        Verb::Certificate(args) => Box::pin(verbs::certificate::run(args, global)),
        Verb::Encryption(args) => Box::pin(verbs::encryption::run(args, global)),
        Verb::New(args) => return verbs::new::run(&args),
        Verb::Wit(args) => return verbs::wit::run(&args),
        Verb::Push(args) => Box::pin(verbs::push::run(args, global)),
        Verb::Images(args) => Box::pin(verbs::images::run(args, global)),
        Verb::Inspect(args) => Box::pin(verbs::inspect::run(args, global)),
        Verb::Run(args) => Box::pin(verbs::run::run(args, global)),
        Verb::Dev(args) => Box::pin(verbs::dev::run(args, global)),
        Verb::Build(args) => Box::pin(verbs::build::run(args)),
        Verb::Deploy(args) => Box::pin(verbs::deploy::run(args, global)),
        Verb::Doctor(args) => Box::pin(verbs::doctor::run(args, global)),
        Verb::Compose(args) => Box::pin(verbs::compose::run(args, global)),
        Verb::Get(args) => Box::pin(verbs::get::run(args, global)),
        Verb::Describe(args) => Box::pin(verbs::describe::run(args, global)),
        Verb::Explain(args) => Box::pin(verbs::explain::run(args, global)),
        Verb::Apply(args) => Box::pin(verbs::apply::run(args, global)),
        Verb::Delete(args) => Box::pin(verbs::delete::run(args, global)),
        Verb::Logs(args) => Box::pin(verbs::logs::run(args, global)),
        Verb::Exec(args) => Box::pin(verbs::exec::run(args, global)),
        Verb::Cp(args) => Box::pin(verbs::cp::run(args, global)),
        Verb::PortForward(args) => Box::pin(verbs::port_forward::run(args, global)),
        Verb::Connect(args) => Box::pin(verbs::connect::run(args, global)),
        Verb::Top(args) => Box::pin(verbs::top::run(args, global)),
        Verb::Ui(args) => Box::pin(verbs::ui::run(args, global)),
        Verb::Coredump(args) => Box::pin(verbs::coredump::run(args, global)),
        Verb::Scale(args) => Box::pin(verbs::scale::run(args, global)),
        Verb::Rollout(args) => Box::pin(verbs::rollout::run(args, global)),
        Verb::Set(args) => Box::pin(verbs::set::run(args, global)),
        Verb::Completion(args) => {
            verbs::completion::run(&args);
            return Ok(());
        }
        Verb::Version(args) => Box::pin(verbs::version::run(args, global)),
    };
    command.await
}
