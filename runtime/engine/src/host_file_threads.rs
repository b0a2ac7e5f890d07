//! Dedicated threads for the file operations of containers that mount host directories.
//!
//! A file operation occupies a thread until the kernel returns and cannot be canceled: opening a pipe without a writer,
//! or accessing a hung disk, blocks the thread long after the container is killed. All containers share the node's own
//! disk and the threads for it. A container that mounts other directories (`hostPath`, `local`) or a replicated
//! volume gets its own runtime for its lifetime, so it cannot block others. Leaked threads are counted per directory,
//! so a container that keeps restarting on a hung disk is eventually rejected.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use dhow_switch::descriptors;
use dhow_tasks::{Share, Shares};
use dhow_types::ColdSort as _;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};

use crate::cpu::priority::request_short_slices;
use crate::owned_runtime::OwnedRuntime;

/// Threads for the file operations of one start of such a container; more operations wait for these.
const THREADS_MAX: usize = 8;
/// Threads that former starts on the same directories may have left behind between them. Beyond it the next start is
/// refused.
const STUCK_MAX: usize = 64;
/// The descriptors of a runtime: two for its epoll instance, one to wake it, and one for signals.
const DESCRIPTORS: usize = 4;
/// The most threads that Linux can have.
const KERNEL_THREADS_MAX: usize = 1 << 22;

/// The threads of a process that are set aside, by the directories that they are for.
pub(crate) struct FileThreadsByDirectory {
    /// One place for each container, which keeps one thread even while it is idle.
    places: Shares,
    all: Mutex<Vec<(Vec<PathBuf>, Weak<Threads>)>>,
}

/// The threads of one start; there as long as one of them is.
struct Threads {
    count: AtomicUsize,
    /// Whether the container has ended.
    are_left: AtomicBool,
    _descriptors: Share,
    _place: Share,
}

/// The threads of one start of a container. Dropped, they end as soon as they can.
pub(crate) struct FileThreads {
    runtime: OwnedRuntime,
    threads: Weak<Threads>,
}

impl FileThreadsByDirectory {
    /// Leaves half of the process's limit on threads to the node, and to file operations in progress.
    pub(crate) fn new(threads_max: Option<usize>) -> Self {
        let threads_max = threads_max.unwrap_or(KERNEL_THREADS_MAX).min(KERNEL_THREADS_MAX);
        Self { places: Shares::new(threads_max / 2), all: Mutex::default() }
    }

    /// Threads for a container that sees these directories. Fails, in words for the Pod's owner, if former ones are
    /// stuck there, or if its namespace gets no thread or descriptors.
    pub(crate) fn open(&self, namespace: &str, mut dirs: Vec<PathBuf>) -> Result<FileThreads, String> {
        dirs.cold_sort();
        let mut all = self.all.lock();
        all.retain(|(_, threads)| threads.strong_count() > 0);
        let same = all.iter().filter(|(of, _)| *of == dirs).filter_map(|(_, threads)| threads.upgrade());
        let left = same.filter(|threads| threads.are_left.load(Ordering::Relaxed));
        let stuck: usize = left.map(|threads| threads.count.load(Ordering::Relaxed)).sum();
        if stuck >= STUCK_MAX {
            return Err(format!(
                "{stuck} file operations from previous runs are still blocked on the host paths that the Pod \
                 mounts: check for a pipe without a writer or an unresponsive disk"
            ));
        }
        let _descriptors = descriptors::take(namespace, DESCRIPTORS).ok_or_else(|| descriptors::refusal(namespace))?;
        let _place = self.places.take(namespace).ok_or_else(|| {
            let why = self.places.refusal(namespace, "containers with host paths or replicated volumes");
            format!("{why}; raise the agent's limit of threads (`TasksMax` or `ulimit -u`)")
        })?;
        let threads =
            Arc::new(Threads { count: AtomicUsize::new(0), are_left: AtomicBool::new(false), _descriptors, _place });
        let begun = threads.clone();
        let ended = threads.clone();
        let threads = Arc::downgrade(&threads);
        // A worker beside them drives what the guest waits for.
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(THREADS_MAX)
            .thread_name("dhow-aside")
            .on_thread_start(move || {
                begun.count.fetch_add(1, Ordering::Relaxed);
                request_short_slices();
            })
            .on_thread_stop(move || {
                ended.count.fetch_sub(1, Ordering::Relaxed);
            })
            .enable_all()
            .build()
            .map_err(|error| format!("cannot start threads for the directories that the Pod mounts: {error}"))?;
        all.push((dirs, threads.clone()));
        Ok(FileThreads { runtime: OwnedRuntime::new(runtime), threads })
    }
}

impl FileThreads {
    /// Returns the runtime to enter. Keep `self` alive while polling anything that was created in it.
    pub(crate) fn handle(&self) -> &Handle {
        self.runtime.handle()
    }
}

impl Drop for FileThreads {
    fn drop(&mut self) {
        if let Some(threads) = self.threads.upgrade() {
            threads.are_left.store(true, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use dhow_testing::Deadline;

    use std::sync::mpsc;

    use super::*;

    #[test]
    fn containers_leave_threads_to_the_node_and_to_other_namespaces() {
        let file_threads = FileThreadsByDirectory::new(Some(16));
        let open = |namespace| file_threads.open(namespace, Vec::new());
        let held: Vec<_> = std::iter::from_fn(|| open("a").ok()).take(16).collect();
        assert_eq!(held.len(), 6);
        let refused = open("a").err().unwrap();
        assert!(refused.contains("raise the agent's limit of threads"), "{refused}");
        assert!(open("b").is_ok());
        drop(held);
        let deadline = Deadline::new("the threads to end");
        while open("a").is_err() {
            deadline.check();
            std::thread::yield_now();
        }
    }

    #[test]
    fn threads_that_do_not_come_back_count_against_their_directories_only() {
        let file_threads = FileThreadsByDirectory::new(None);
        let dirs = || vec![PathBuf::from("/b"), PathBuf::from("/a")];
        let (release, held) = mpsc::channel::<()>();
        let held = Arc::new(Mutex::new(held));
        let (stuck, told) = mpsc::channel();
        for _ in 0..STUCK_MAX / THREADS_MAX {
            let aside = file_threads.open("a", dirs()).unwrap();
            for _ in 0..THREADS_MAX {
                let held = held.clone();
                let stuck = stuck.clone();
                aside.handle().spawn_blocking(move || {
                    stuck.send(()).unwrap();
                    // Ends when the sender goes.
                    held.lock().recv().ok();
                });
            }
            // All are under way: the start before may be dropped.
            (0..THREADS_MAX).for_each(|_| told.recv().unwrap());
        }
        // Those that live are no matter.
        let _others: Vec<_> = (0..3).map(|_| file_threads.open("a", vec![PathBuf::from("/a")]).unwrap()).collect();
        let same = vec![PathBuf::from("/a"), PathBuf::from("/b")];
        let refused = file_threads.open("a", same.clone()).err().unwrap();
        assert!(refused.contains("operations from previous runs are still blocked"), "{refused}");
        assert!(file_threads.open("a", vec![PathBuf::from("/a")]).is_ok());
        drop(release);
        let deadline = Deadline::new("the blocked operations to finish");
        while file_threads.open("a", same.clone()).is_err() {
            deadline.check();
            std::thread::yield_now();
        }
    }
}
