//! Private network and mount namespaces, and the processes in them.

use anyhow::{Context as _, ensure};
use std::ffi::OsStr;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// A child process that is killed and reaped on drop.
pub(super) struct Process(pub(super) Child);

impl Process {
    /// Sends SIGTERM, and waits up to a minute for a clean exit.
    pub(super) fn terminate(mut self) -> anyhow::Result<()> {
        ensure!(self.0.try_wait()?.is_none(), "a process has exited unexpectedly");
        output(Command::new("sh").args(["-c", &format!("kill {}", self.0.id())]), "")?;
        let deadline = Instant::now() + Duration::from_secs(60);
        while self.0.try_wait()?.is_none() {
            ensure!(Instant::now() < deadline, "a process ignores SIGTERM");
            std::thread::sleep(Duration::from_millis(50));
        }
        ensure!(self.0.wait()?.success(), "a process failed after SIGTERM");
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have exited already.
        let _killed = self.0.kill();
        let _reaped = self.0.wait();
    }
}

/// A network namespace and a mount namespace, kept alive by an idle process.
pub struct Namespace(Process);

impl Namespace {
    pub(super) fn create() -> anyhow::Result<Self> {
        let mut command = bound_to_this_thread("unshare");
        command.args(["--net", "--mount", "--propagation", "private", "sh", "-c", "echo; exec cat"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut holder = Process(command.spawn().context("starting `unshare`")?);
        let mut line = String::new();
        BufReader::new(holder.0.stdout.take().context("the output is piped")?).read_line(&mut line)?;
        ensure!(line == "\n", "`unshare` cannot create namespaces");
        for kind in ["net", "mnt"] {
            let identity = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/{kind}"));
            ensure!(identity(&holder.0.id().to_string())? != identity("self")?, "the `{kind}` namespace is shared");
        }
        Ok(Self(holder))
    }

    pub(super) fn pid(&self) -> u32 {
        self.0.0.id()
    }

    /// Returns a command that runs in the namespaces, with `/` as its working directory.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = bound_to_this_thread("nsenter");
        command.args(["--target", &self.pid().to_string(), "--net", "--mount", "--"]).arg(program);
        command
    }

    /// Runs a command line whose arguments contain no spaces.
    pub(super) fn run(&self, line: &str) -> anyhow::Result<()> {
        let mut words = line.split_whitespace();
        let mut command = self.command(words.next().context("the command line is empty")?);
        output(command.args(words), "").map(drop).with_context(|| format!("running `{line}`"))
    }
}

/// Runs a command with this input, and returns its output or, if it fails, its error output as the error.
pub(super) fn output(command: &mut Command, input: &str) -> anyhow::Result<String> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    // A program that exits early explains why in its error output.
    let _written = child.stdin.take().context("the input is piped")?.write_all(input.as_bytes());
    let output = child.wait_with_output()?;
    ensure!(output.status.success(), "{} ({})", String::from_utf8_lossy(&output.stderr).trim(), output.status);
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns a command that the kernel kills when the spawning thread ends, which covers Ctrl-C and SIGKILL.
fn bound_to_this_thread(program: &str) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--", program]);
    // The user's kubeconfig, tokens and proxies must not reach the cluster.
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command
}
