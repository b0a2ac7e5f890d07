//! `cargo xtask <task>`: checks and code generation.

use std::process::ExitCode;

use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Checks and code generation")]
struct Args {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Runs the tests whose tools are present. `.ci/install` installs the others' tools.
    Test(xtask::test::Options),
    #[command(hide = true)]
    Timed(xtask::test::timed::Options),
    /// Generates the table of Kubernetes types (`api/schema/table.txt`) from the sources of two dependencies.
    Schema {
        /// Writes nothing; fails if the committed table differs.
        #[arg(long)]
        check: bool,
    },
    /// Checks that the samples' committed binaries match their sources.
    Samples {
        /// Records the hashes instead; run this after a build.
        #[arg(long)]
        record: bool,
    },
    /// Writes the command-line reference (`docs/reference/cli.md`), and the notes and checks of `docs/changes.yaml`.
    Docs {
        /// Writes nothing; fails if a committed file differs.
        #[arg(long)]
        check: bool,
    },
    /// Writes the manual pages of all commands to a directory.
    Man {
        /// The output directory, which is created if necessary.
        dir: std::path::PathBuf,
    },
    /// Makes a release for x86-64 and AArch64: archives, Debian packages, an image, the chart and signed checksums.
    Dist(xtask::dist::Options),
    /// Runs the trial, the outside suites and the benchmarks on a release, and prints one table.
    ReleaseCheck(xtask::release_check::Options),
    /// Runs the Kubernetes conformance tests and compares the results with the recorded ones.
    Conformance(xtask::conformance::Options),
    /// Runs the Gateway API conformance tests and compares the results with the recorded ones.
    GatewayConformance(xtask::gateway::Options),
    /// Runs a chain of shops under faults and an operator's actions, and judges it by what its users get.
    Trial(dhow_trial::Options),
    /// Runs a preset of the trial: faults of the cloud, of a replicated volume or of one shop.
    Chaos(dhow_trial::ChaosOptions),
    /// Builds Dhow, starts a cluster, deploys a sample and prints its response.
    Demo {
        /// Stops the cluster after the response.
        #[arg(long)]
        once: bool,
    },
}

fn main() -> ExitCode {
    let outcome = match Args::parse().task {
        Task::Test(options) => xtask::test::run(&options, say),
        Task::Timed(options) => match xtask::test::timed::run(&options) {
            Ok(code) => return code,
            Err(error) => Err(error),
        },
        Task::Schema { check: true } => xtask::schema::check(),
        Task::Schema { check: false } => xtask::schema::write(),
        Task::Samples { record: false } => xtask::samples::check(),
        Task::Samples { record: true } => xtask::samples::record(),
        Task::Docs { check } => xtask::docs::all(check),
        Task::Man { dir } => xtask::docs::manual(&dir),
        Task::Dist(options) => xtask::dist::run(&options, say),
        Task::ReleaseCheck(options) => xtask::release_check::run(&options, say),
        Task::Conformance(options) => xtask::conformance::run(&options, say),
        Task::GatewayConformance(options) => xtask::gateway::run(&options, say),
        Task::Trial(options) => dhow_trial::run(&options, say),
        Task::Chaos(options) => dhow_trial::chaos(&options, say),
        Task::Demo { once } => xtask::demo::run(once, say),
    };
    match outcome {
        Ok(said) => {
            say(&said);
            ExitCode::SUCCESS
        }
        Err(error) => {
            say(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

#[expect(clippy::print_stderr, reason = "a command-line tool prints to its user")]
fn say(text: &str) {
    eprintln!("{text}");
}
