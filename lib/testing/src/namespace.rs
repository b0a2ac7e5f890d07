//! Private network and mount namespaces, and the commands that run in them.

use std::ffi::OsStr;
use std::io::{self, BufRead as _, BufReader};
use std::os::fd::AsRawFd as _;
use std::process::{Command, Stdio};

use crate::process::with_context;
use crate::{Capability, Missing, Process, output, require_programs};

/// The time limit of [`Namespace::run`].
const RUN_TIMEOUT_S: &str = "120";

/// The variables that reach a namespace. The user's kubeconfig, tokens and proxies must not.
const INHERITED: [&str; 4] = ["PATH", "TMPDIR", "DHOW_LOG", "RUST_BACKTRACE"];

/// The network of one simulated machine. It lives as long as an idle process, and its loopback interface is up.
#[derive(Debug)]
pub struct Namespace {
    holder: Process,
    /// The options of `unshare` and `nsenter`.
    kinds: &'static [&'static str],
}

impl Namespace {
    /// Checks that this machine can build networks.
    pub fn check_support() -> Result<(), Missing> {
        // SAFETY: geteuid(2) takes no arguments and always succeeds.
        let capability = if unsafe { libc::geteuid() } == 0 { Capability::Namespaces } else { Capability::Root };
        require_programs(&["unshare", "nsenter", "setpriv", "timeout"])?;
        let namespace = Self::hold(&["--net"]).map_err(|_| Missing::Capability(capability))?;
        // Only now, because some systems keep these out of the `PATH` of ordinary users.
        require_programs(&["ip", "nft"])?;
        let tried = ["ip link add lan type bridge", "nft add table ip nat"].map(|line| namespace.run(line).is_ok());
        if tried.contains(&false) { Err(Missing::Capability(Capability::Nftables)) } else { Ok(()) }
    }

    pub fn create() -> io::Result<Self> {
        Self::hold(&["--net"])?.with_loopback()
    }

    /// Also gives the machine mounts of its own. Its commands then start in `/`.
    pub fn with_mounts() -> io::Result<Self> {
        Self::hold(&["--net", "--mount"])?.with_loopback()
    }

    fn hold(kinds: &'static [&'static str]) -> io::Result<Self> {
        let mut command = bound_to_this_thread("unshare");
        // `unshare` makes the mounts of a new mount namespace private.
        command.args(kinds).args(["sh", "-c", "echo; exec cat"]);
        let mut holder = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()))?;
        let mut line = String::new();
        BufReader::new(holder.stdout.take().expect("the output is piped")).read_line(&mut line)?;
        if line != "\n" {
            return Err(io::Error::other("`unshare` cannot create namespaces"));
        }
        // Nothing may ever be changed in the network or the mounts of the real machine.
        for kind in ["net", "mnt"].into_iter().take(kinds.len()) {
            let identity = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/{kind}"));
            if identity(&holder.id().to_string())? == identity("self")? {
                return Err(io::Error::other(format!("the `{kind}` namespace is shared")));
            }
        }
        Ok(Self { holder, kinds })
    }

    fn with_loopback(self) -> io::Result<Self> {
        self.run("ip link set lo up").map(|()| self)
    }

    /// Returns the ID of a process in the namespace.
    pub fn pid(&self) -> u32 {
        self.holder.id()
    }

    pub(crate) fn has_mounts(&self) -> bool {
        self.kinds.contains(&"--mount")
    }

    /// Runs `work` on a thread in this network, where its sockets and child processes stay. A panic becomes an error.
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        let network = std::fs::File::open(format!("/proc/{}/ns/net", self.pid()))?;
        // SAFETY: setns(2) takes an open descriptor, and moves only the calling thread.
        let entered = || match unsafe { libc::setns(network.as_raw_fd(), libc::CLONE_NEWNET) } {
            0 => Ok(work()),
            _ => Err(io::Error::last_os_error()),
        };
        std::thread::scope(|scope| scope.spawn(entered).join()).unwrap_or_else(|panic| {
            Err(io::Error::other(panic.downcast_ref::<String>().map_or("a thread panicked", String::as_str)))
        })
    }

    /// Returns a command that runs in the namespace, and at most as long as the thread that spawns it.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = bound_to_this_thread("nsenter");
        command.args(["--target", &self.pid().to_string()]).args(self.kinds).arg("--").arg(program);
        command
    }

    /// Runs a command line whose arguments contain no spaces.
    pub fn run(&self, line: &str) -> io::Result<()> {
        self.run_with_input(line, "")
    }

    pub(crate) fn run_with_input(&self, line: &str, input: &str) -> io::Result<()> {
        let mut command = self.command("timeout");
        command.args(["--foreground", RUN_TIMEOUT_S]).args(line.split_whitespace());
        output(&mut command, input).map(drop).map_err(|error| with_context(&error, &format!("running `{line}`")))
    }
}

/// Returns a command that runs a program as root of a new network, whose loopback interface is up. It needs no
/// privileges where users may create namespaces.
pub fn in_new_network(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("unshare");
    // SAFETY: geteuid(2) takes no arguments and always succeeds.
    command.args((unsafe { libc::geteuid() } != 0).then_some("--map-root-user"));
    command.args(["--net", "sh", "-ec", r#"ip link set lo up; exec "$0" "$@""#]).arg(program);
    command
}

/// Returns a command that the kernel kills when the spawning thread ends, which covers Ctrl-C and SIGKILL.
fn bound_to_this_thread(program: &str) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--", program]);
    command.env_clear().envs(INHERITED.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
    command
}
