//! Starts the `dhow` binary: as a cluster, a control node, an agent or a client.

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::io;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::lines::{LINE_TIMEOUT, rest_after};
use crate::process::with_context;
use crate::{Lines, Namespace, Process, SharedCode};

/// Flags that keep a node from evicting Pods because something else has filled the machine's disk.
pub const ON_FULL_DISKS: [&str; 2] = ["--eviction-hard", "memory.available<1Mi"];

/// Starts the line by which a node reports that it serves.
const READY: &str = "ready: ";

/// The binary, and the way in which it is started.
#[derive(Clone)]
pub struct Dhow<'a> {
    /// The wrappers with their arguments, and then the binary.
    words: Vec<OsString>,
    namespace: Option<&'a Namespace>,
    code: Option<SharedCode>,
}

impl<'a> Dhow<'a> {
    pub fn new(binary: impl AsRef<OsStr>) -> Self {
        Self { words: vec![binary.as_ref().to_owned()], namespace: None, code: None }
    }

    /// Starts it through a command that runs its last arguments, such as `env` or an emulator.
    #[must_use]
    pub fn wrapped(mut self, wrapper: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        self.words.splice(..0, wrapper.into_iter().map(|word| word.as_ref().to_owned()));
        self
    }

    #[must_use]
    pub fn inside(self, namespace: &'a Namespace) -> Self {
        Self { namespace: Some(namespace), ..self }
    }

    /// Gives its nodes the code that other nodes have compiled, and shares their own when they end. Nodes that are
    /// started with `--compile` take no part, because their tests are about the source of their code.
    #[must_use]
    pub fn sharing(self, code: SharedCode) -> Self {
        Self { code: Some(code), ..self }
    }

    /// Returns the command without arguments.
    pub fn command(&self) -> Command {
        let program = &self.words[0];
        let mut command = self.namespace.map_or_else(|| Command::new(program), |namespace| namespace.command(program));
        command.args(&self.words[1..]);
        command
    }

    /// Returns the command of a client that uses this kubeconfig.
    pub fn client(&self, kubeconfig: impl AsRef<Path>) -> Command {
        let mut command = self.command();
        command.env("KUBECONFIG", kubeconfig.as_ref());
        command
    }

    /// Prepares `dhow up`.
    pub fn up(&self, data: impl AsRef<Path>, bind: impl Display) -> Launch {
        self.launch(["up", "--bind", &bind.to_string()], data)
    }

    /// Prepares `dhow server`.
    pub fn server(&self, data: impl AsRef<Path>, bind: impl Display) -> Launch {
        self.launch(["server", "--bind", &bind.to_string()], data)
    }

    /// Prepares `dhow agent`.
    pub fn agent(&self, data: impl AsRef<Path>, server_url: &str) -> Launch {
        self.launch(["agent", "--server", server_url], data)
    }

    /// Prepares a node with any arguments. The first one is the subcommand.
    pub fn launch(&self, args: impl IntoIterator<Item = impl AsRef<OsStr>>, data: impl AsRef<Path>) -> Launch {
        let (mut command, mut args) = (self.command(), args.into_iter().peekable());
        let is_agent = args.peek().is_some_and(|subcommand| subcommand.as_ref() == "agent");
        command.args(args).arg("--data-dir").arg(data.as_ref());
        let caches = self.code.clone().map(|code| Caches { code, data: data.as_ref().to_owned(), is_agent });
        Launch { command, caches }
    }
}

/// The command line of a node. It can be started any number of times.
pub struct Launch {
    /// For the environment and the standard streams.
    pub command: Command,
    caches: Option<Caches>,
}

impl Launch {
    #[must_use]
    pub fn args(mut self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        self.command.args(args);
        self
    }

    #[must_use]
    pub fn flag(self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.args([name.as_ref(), value.as_ref()])
    }

    #[must_use]
    pub fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.command.env(name, value);
        self
    }

    #[must_use]
    pub fn stdout(mut self, to: impl Into<Stdio>) -> Self {
        self.command.stdout(to);
        self
    }

    #[must_use]
    pub fn stderr(mut self, to: impl Into<Stdio>) -> Self {
        self.command.stderr(to);
        self
    }

    /// Starts the node without waiting for it. An agent that is offline never reports that it is ready.
    pub fn spawn(&mut self) -> io::Result<Node> {
        let is_about_code = self.command.get_args().any(|arg| arg == "--compile");
        let caches = self.caches.clone().filter(|_| !is_about_code);
        caches.as_ref().map_or(Ok(()), Caches::fill)?;
        Ok(Node { process: Process::spawn(&mut self.command)?, ready: String::new(), caches })
    }

    /// Starts the node, and waits up to a minute until it is ready.
    pub fn start(&mut self) -> io::Result<Node> {
        self.start_within(LINE_TIMEOUT, |_| ())
    }

    /// Like [`Launch::start`], with another timeout. `show` gets the output until then.
    pub fn start_within(&mut self, timeout: Duration, show: impl Fn(&str)) -> io::Result<Node> {
        self.command.stdout(Stdio::piped());
        let spawned = self.spawn();
        // Nobody would read the pipe of a later `spawn`.
        self.command.stdout(Stdio::null());
        let mut node = spawned?;
        let lines = Lines::inspected(node.stdout.take().expect("the output is piped"), |_| ());
        let line = lines.find(READY, timeout, show).map_err(|error| with_context(&error, "the node is not ready"))?;
        node.ready = rest_after(&line, READY);
        // The nodes of `dhow up` have directories only now.
        node.caches.as_ref().map_or(Ok(()), Caches::fill)?;
        Ok(node)
    }
}

/// Any other command that prints a `ready:` line, such as one that an error message suggests.
impl From<Command> for Launch {
    fn from(command: Command) -> Self {
        Self { command, caches: None }
    }
}

/// A running cluster, control node or agent, which is killed on drop.
pub struct Node {
    process: Process,
    ready: String,
    caches: Option<Caches>,
}

impl Node {
    /// Returns what followed `ready: `, which is the URL of a control node. It is empty after [`Launch::spawn`].
    pub fn ready(&self) -> &str {
        &self.ready
    }
}

impl Deref for Node {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

impl DerefMut for Node {
    fn deref_mut(&mut self) -> &mut Process {
        &mut self.process
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.process.end();
        if let Some(caches) = &self.caches {
            // A failure only makes another test compile. The test may have removed its directory already.
            let _shared = caches.dirs().try_for_each(|dir| caches.code.add_from(&dir, ""));
        }
    }
}

/// The code caches of the nodes in a data directory.
#[derive(Clone)]
struct Caches {
    code: SharedCode,
    data: PathBuf,
    is_agent: bool,
}

impl Caches {
    fn fill(&self) -> io::Result<()> {
        self.dirs().try_for_each(|dir| self.code.copy_to(&dir).map(drop))
    }

    fn dirs(&self) -> impl Iterator<Item = PathBuf> {
        let nodes = std::fs::read_dir(self.data.join("nodes")).into_iter().flatten().flatten().map(|node| node.path());
        nodes.chain(self.is_agent.then(|| self.data.clone())).map(|node| node.join("compiled"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A stand-in that sees the node's arguments as `$@`, and its data directory as `$5`.
    fn script(text: &str) -> Dhow<'static> {
        Dhow::new("dhow").wrapped(["sh", "-c", text])
    }

    #[test]
    fn a_node_that_is_not_ready_is_reported_with_its_output() {
        let ready = script(r#"echo "ready: $*"; exec sleep 60"#).server("data", "here:1").start().unwrap();
        assert_eq!(ready.ready(), "server --bind here:1 --data-dir data");
        for (text, reason) in [("echo early", r#"["early"]"#), ("exec sleep 60", "timed out")] {
            let timeout = if reason == "timed out" { Duration::ZERO } else { LINE_TIMEOUT };
            let error = script(text).up("data", "here:1").start_within(timeout, |_| ()).err().unwrap();
            assert!(error.to_string().contains(reason), "{error}");
        }
    }

    #[test]
    fn agents_share_code_unless_they_are_told_where_to_compile() {
        let dir = std::env::temp_dir().join(format!("dhow-launcher-{}", std::process::id()));
        let compiles = r#"mkdir -p "$5/compiled"; cd "$5/compiled"; found=$(ls); : >"$3.cwasm"; echo ready: $found ."#;
        let dhow = script(compiles).sharing(SharedCode::new(dir.join("shared"), &[]).unwrap());
        for (name, flags, found) in [
            ("a", &[][..], "."),
            ("b", &["--compile", "control-node"], "."),
            ("c", &[], "a.cwasm ."),
            ("d", &[], "a.cwasm c.cwasm ."),
        ] {
            assert_eq!(dhow.agent(dir.join(name), name).args(flags).start().unwrap().ready(), found, "{name}");
        }
        std::fs::remove_dir_all(dir).unwrap();
    }
}
