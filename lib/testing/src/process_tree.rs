//! The processes of one boot of a simulated machine, in a PID namespace of their own.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus};
use std::sync::mpsc::{self, Sender};
use std::time::{Duration, Instant};

use crate::Process;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Processes that all end when their first one does, or when this value is dropped.
#[derive(Debug)]
pub struct ProcessTree {
    /// `unshare`, which is outside the namespace, and exits when the namespace is empty.
    parent: Process,
    /// Keeps the thread alive to which the process is bound.
    _thread: Option<Sender<()>>,
}

impl ProcessTree {
    /// Returns the words in front of a command that make it the first process of a tree. `script` runs before it,
    /// with mounts of its own and a new `/proc`.
    pub fn wrapper(script: &str) -> Vec<String> {
        let unshare = ["unshare", "--pid", "--fork", "--kill-child", "--mount", "--mount-proc", "sh", "-ec"];
        unshare.into_iter().map(str::to_owned).chain([format!("{script}\nexec \"$@\""), "sh".to_owned()]).collect()
    }

    /// Starts a [wrapped](Self::wrapper) command of a [`Namespace`](crate::Namespace). It outlives the calling thread.
    pub fn spawn(mut command: Command) -> io::Result<Self> {
        let ((keep, dropped), (report, spawned)) = (mpsc::channel::<()>(), mpsc::channel());
        std::thread::spawn(move || {
            report.send(Process::spawn(&mut command)).expect("the caller waits");
            let _ended = dropped.recv();
        });
        Ok(Self { parent: spawned.recv().expect("the thread reports")?, _thread: Some(keep) })
    }

    /// Returns the IDs of the processes, as the real machine sees them.
    pub fn members(&self) -> Vec<u32> {
        let link =
            |process: &dyn std::fmt::Display, kind: &str| fs::read_link(format!("/proc/{process}/ns/{kind}")).ok();
        // Until `unshare` has made its call, its children would be in the real machine's namespace.
        let own: Option<PathBuf> =
            link(&self.parent.id(), "pid_for_children").filter(|own| Some(own) != link(&"self", "pid").as_ref());
        let all = fs::read_dir("/proc").into_iter().flatten().flatten();
        let ids = all.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
        ids.filter(|id| own.is_some() && link(id, "pid") == own).collect()
    }

    /// Returns the ID of the first process, once it runs.
    pub fn first(&self) -> Option<u32> {
        self.members().into_iter().find(|id| {
            let status = fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
            status.lines().any(|line| line.starts_with("NSpid:") && line.ends_with("\t1"))
        })
    }

    /// Sends a signal to the members that `select` accepts.
    pub fn signal(&self, signal: i32, select: impl Fn(u32) -> bool) {
        for id in self.members().into_iter().filter(|id| select(*id)) {
            // SAFETY: kill(2) takes two integers. It fails if the process has exited meanwhile.
            unsafe { libc::kill(id.cast_signed(), signal) };
        }
    }

    /// Returns the status of the first process, if all have exited.
    pub fn exit_status(&mut self) -> io::Result<Option<ExitStatus>> {
        self.parent.try_wait()
    }

    /// Sends a signal to the first process, and waits until all have exited.
    pub fn stop(&mut self, signal: i32, timeout: Duration) -> io::Result<ExitStatus> {
        let (started, mut is_sent) = (Instant::now(), false);
        while started.elapsed() < timeout {
            if let Some(status) = self.exit_status()? {
                return Ok(status);
            }
            if !is_sent && let Some(first) = self.first() {
                self.signal(signal, |id| id == first);
                is_sent = true;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Err(io::Error::new(io::ErrorKind::TimedOut, format!("the process ignores signal {signal}")))
    }
}

/// A wrapped command that a thread has spawned which outlives it.
impl From<Child> for ProcessTree {
    fn from(child: Child) -> Self {
        Self { parent: child.into(), _thread: None }
    }
}

impl Drop for ProcessTree {
    fn drop(&mut self) {
        // Killing the parent would end them too, but would not wait until they have released their mounts.
        let _stopped = self.stop(libc::SIGKILL, Duration::from_secs(60));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Namespace, wait_until};

    #[test]
    fn a_daemon_ends_with_its_tree() {
        if let Err(missing) = Namespace::check_support() {
            return missing.skip();
        }
        let (namespace, words) = (Namespace::create().unwrap(), ProcessTree::wrapper("setsid --fork sleep 600"));
        let mut command = namespace.command(&words[0]);
        command.args(&words[1..]).args(["sleep", "600"]);
        let tree = std::thread::spawn(|| ProcessTree::spawn(command)).join().unwrap().unwrap();
        let is_sleep = |id: &u32| fs::read_to_string(format!("/proc/{id}/comm")).is_ok_and(|name| name == "sleep\n");
        wait_until("both processes", || tree.members().iter().filter(|id| is_sleep(id)).count() == 2);
        let members = tree.members();
        drop(tree);
        assert!(!members.iter().any(is_sleep));
    }
}
