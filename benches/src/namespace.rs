//! Repeats the benchmark program in a new network namespace, where it may change the network without root.

use anyhow::ensure;
use dhow_testing::{in_new_network, output};

/// Set in the process that runs in the namespaces.
const INSIDE: &str = "DHOW_BENCH_NAMESPACE";

pub(crate) fn is_inside() -> bool {
    std::env::var_os(INSIDE).is_some()
}

/// Runs one benchmark with these flags, or reports it as skipped if the machine has no such namespaces.
pub(crate) fn run_inside(benchmark: &str, flags: &str) -> anyhow::Result<()> {
    run_inside_with(benchmark, &flags.split(' ').map(str::to_owned).collect::<Vec<_>>())
}

/// The same, for flags that may contain spaces.
pub(crate) fn run_inside_with(benchmark: &str, flags: &[String]) -> anyhow::Result<()> {
    if output(&mut in_new_network("true"), "").is_err() {
        println!("SKIPPED: `{benchmark}` needs `unshare`, `ip` and user namespaces");
        return Ok(());
    }
    let own = std::env::current_exe()?;
    let status = in_new_network(own).arg(benchmark).args(flags).env(INSIDE, "1").status()?;
    ensure!(status.success(), "`{benchmark}` exited with {status}");
    Ok(())
}
