//! Subcommands for control nodes and for the client.

use crate::kube::Global;
use crate::{project, verbs};
use clap::Subcommand;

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
    match verb {
        Verb::Up(args) => verbs::up::run(args, global).await,
        Verb::Down(args) => verbs::background::stop(args).await,
        Verb::Server(args) => verbs::server::run(args, global).await,
        Verb::Token(args) => verbs::token::run(args, global).await,
        Verb::Node(args) => verbs::node::run(args, global).await,
        Verb::Member(args) => verbs::member::run(args, global).await,
        Verb::Volume(args) => verbs::volume::run(args, global).await,
        Verb::Status(args) => verbs::status::run(args, global).await,
        Verb::Backup(args) => verbs::backup::run(args, global).await,
        Verb::Recover(args) => verbs::recover::run(args).await,
        Verb::Restore(args) => verbs::restore::run(args, global).await,
        Verb::Certificate(args) => verbs::certificate::run(args, global).await,
        Verb::Encryption(args) => verbs::encryption::run(args, global).await,
        Verb::New(args) => verbs::new::run(&args),
        Verb::Wit(args) => verbs::wit::run(&args),
        Verb::Push(args) => verbs::push::run(args, global).await,
        Verb::Images(args) => verbs::images::run(args, global).await,
        Verb::Inspect(args) => verbs::inspect::run(args, global).await,
        Verb::Run(args) => verbs::run::run(args, global).await,
        Verb::Dev(args) => verbs::dev::run(args, global).await,
        Verb::Build(args) => verbs::build::run(args).await,
        Verb::Deploy(args) => verbs::deploy::run(args, global).await,
        Verb::Doctor(args) => verbs::doctor::run(args, global).await,
        Verb::Compose(args) => verbs::compose::run(args, global).await,
        Verb::Get(args) => verbs::get::run(args, global).await,
        Verb::Describe(args) => verbs::describe::run(args, global).await,
        Verb::Explain(args) => verbs::explain::run(args, global).await,
        Verb::Apply(args) => verbs::apply::run(args, global).await,
        Verb::Delete(args) => verbs::delete::run(args, global).await,
        Verb::Logs(args) => verbs::logs::run(args, global).await,
        Verb::Exec(args) => verbs::exec::run(args, global).await,
        Verb::Cp(args) => verbs::cp::run(args, global).await,
        Verb::PortForward(args) => verbs::port_forward::run(args, global).await,
        Verb::Connect(args) => verbs::connect::run(args, global).await,
        Verb::Top(args) => verbs::top::run(args, global).await,
        Verb::Ui(args) => verbs::ui::run(args, global).await,
        Verb::Coredump(args) => verbs::coredump::run(args, global).await,
        Verb::Scale(args) => verbs::scale::run(args, global).await,
        Verb::Rollout(args) => verbs::rollout::run(args, global).await,
        Verb::Set(args) => verbs::set::run(args, global).await,
        Verb::Completion(args) => {
            verbs::completion::run(&args);
            Ok(())
        }
        Verb::Version(args) => verbs::version::run(args, global).await,
    }
}
