//! Makes the writes and syncs of one process below one directory slow, hang or fail.
//!
//! A seccomp filter passes these system calls to a thread of the run. No file system or device changes, so a fault
//! cannot reach another process or outlive the run. A preloaded library would miss the calls that bypass libc.

use anyhow::Context as _;
use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::time::{Duration, Instant};

use super::event::DiskFault;

/// The calls with which volumes change files. `write` is left out, because every wake-up of a runtime would be delayed.
const WRITES: [libc::c_long; 5] =
    [libc::SYS_pwrite64, libc::SYS_pwritev, libc::SYS_pwritev2, libc::SYS_ftruncate, libc::SYS_fallocate];
const SYNCS: [libc::c_long; 3] = [libc::SYS_fsync, libc::SYS_fdatasync, libc::SYS_syncfs];

/// Duration of a sync on a slow disk: longer than a client waits.
const SLOW_SYNC: Duration = Duration::from_secs(8);

/// The longest time until a held call is looked at again.
const POLL_TIMEOUT_MS: i32 = 100;

/// Controls the disk of a process. Dropping it ends the thread that has spawned the process.
pub(super) struct FailingDisk(Sender<Option<DiskFault>>);

/// A system call that waits for its answer.
struct Call {
    id: u64,
    is_sync: bool,
    since: Instant,
}

/// The receiving end of a seccomp filter.
struct Listener(OwnedFd);

impl FailingDisk {
    /// Starts a process whose files below `dir` can be given a fault.
    pub(super) fn spawn(mut command: Command, dir: PathBuf) -> anyhow::Result<(Self, Child)> {
        let ((control, faults), (report, spawned)) = (mpsc::channel(), mpsc::channel());
        // A filter applies to the thread that installs it and to its children. This thread makes no filtered call.
        std::thread::spawn(move || match Listener::install() {
            Ok(listener) => {
                report.send(command.spawn().map_err(Into::into)).expect("the caller waits");
                supervise(&listener, &dir, &faults);
            }
            Err(error) => report.send(Err(error).context("installing a seccomp filter")).expect("the caller waits"),
        });
        Ok((Self(control), spawned.recv()??))
    }

    pub(super) fn set(&self, fault: Option<DiskFault>) -> anyhow::Result<()> {
        self.0.send(fault).context("changing the fault of a disk")
    }
}

fn supervise(listener: &Listener, dir: &Path, faults: &Receiver<Option<DiskFault>>) {
    let (mut fault, mut held) = (None, Vec::new());
    loop {
        let received = listener.receive();
        match faults.try_recv() {
            Ok(next) => fault = next,
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => return,
        }
        if let Some(libc::seccomp_notif { id, pid, data, .. }) = received {
            let file = || std::fs::read_link(format!("/proc/{pid}/fd/{}", data.args[0] as i32));
            if fault.is_some() && file().is_ok_and(|file| file.starts_with(dir)) {
                held.push(Call { id, is_sync: SYNCS.contains(&data.nr.into()), since: Instant::now() });
            } else {
                listener.answer(id, None);
            }
        }
        held.retain(|call| {
            let error = match (fault, call.is_sync) {
                (Some(DiskFault::Hung), _) | (Some(DiskFault::HungSyncs), true) => return true,
                (Some(DiskFault::Slow), true) if call.since.elapsed() < SLOW_SYNC => return true,
                (Some(DiskFault::FailingWrites), false) | (Some(DiskFault::FailingSyncs), true) => Some(libc::EIO),
                _ => None,
            };
            listener.answer(call.id, error);
            false
        });
    }
}

impl Listener {
    fn install() -> io::Result<Self> {
        let instruction = |code: u32, k: u32, jf: u8| libc::sock_filter { code: code as u16, jt: 0, jf, k };
        // The number of the call is at offset 0.
        let mut filter = vec![instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0)];
        for number in WRITES.into_iter().chain(SYNCS) {
            filter.push(instruction(libc::BPF_JMP | libc::BPF_JEQ, number as u32, 1));
            filter.push(instruction(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF, 0));
        }
        filter.push(instruction(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0));
        let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
        let (mode, flags) = (libc::SECCOMP_SET_MODE_FILTER, libc::SECCOMP_FILTER_FLAG_NEW_LISTENER);
        // SAFETY: `program` and its instructions outlive the call, which copies them.
        match unsafe { libc::syscall(libc::SYS_seccomp, mode, flags, &raw const program) } {
            -1 => Err(io::Error::last_os_error()),
            // SAFETY: the call has returned a new descriptor.
            descriptor => Ok(Self(unsafe { OwnedFd::from_raw_fd(descriptor as i32) })),
        }
    }

    /// Returns the next call, unless none arrives in time or a signal interrupts it.
    fn receive(&self) -> Option<libc::seccomp_notif> {
        let mut ready = libc::pollfd { fd: self.0.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        // SAFETY: a notification consists of integers, and each call gets a live value of the type that it expects.
        unsafe {
            let mut call: libc::seccomp_notif = std::mem::zeroed();
            let is_received = libc::poll(&raw mut ready, 1, POLL_TIMEOUT_MS) == 1
                && libc::ioctl(ready.fd, libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call) == 0;
            is_received.then_some(call)
        }
    }

    /// Fails a call with this error number, or lets it proceed. Does nothing if its process has been killed.
    fn answer(&self, id: u64, error: Option<i32>) {
        let flags = if error.is_none() { libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32 } else { 0 };
        let mut response = libc::seccomp_notif_resp { id, val: 0, error: -error.unwrap_or(0), flags };
        // SAFETY: the request takes a pointer to this type.
        unsafe { libc::ioctl(self.0.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_SEND, &raw mut response) };
    }
}
