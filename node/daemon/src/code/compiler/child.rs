//! The child process, which compiles one program.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use dhow_engine::{CompileLimits, Target};
use dhow_metrics::cgroup::{Groups, Memory};

/// The exit status for wrong arguments.
const EXIT_USAGE: u8 = 2;
/// Interval between checks of the free memory.
const MEMORY_CHECK: Duration = Duration::from_millis(5);
/// The memory that a compiler of ordinary size leaves free: several times what it can touch between two checks.
const MARGIN_BYTES: u64 = 64 << 20;

/// Returns the exit status.
pub(super) fn run() -> u8 {
    let (limits, target) = match arguments() {
        Ok(arguments) => arguments,
        Err(why) => {
            let _written = writeln!(std::io::stderr(), "error: {why}");
            return EXIT_USAGE;
        }
    };
    let groups = Groups::of_this_process();
    let mut files = OpenFiles::default();
    if files.measure(&groups).is_some() {
        // The thread starts first, so that it does not inherit the compiler's low priority.
        std::thread::spawn(move || guard_memory(&groups, files));
    }
    dhow_engine::compile_worker(limits, &target)
}

fn arguments() -> Result<(CompileLimits, Target), String> {
    let words: Vec<String> = std::env::args_os().skip(2).map(|word| word.to_string_lossy().into_owned()).collect();
    let [limits, target] = &words[..] else { return Err(format!("usage: {} LIMITS TARGET", super::VERB)) };
    Ok((limits.parse()?, target.parse()?))
}

/// Files that stay open after their first read, because a confined compiler cannot open any.
#[derive(Default)]
struct OpenFiles(BTreeMap<PathBuf, Option<File>>);

impl OpenFiles {
    fn read(&mut self, dir: &Path, name: &str) -> Option<String> {
        let file = self.0.entry(dir.join(name)).or_insert_with_key(|path| File::open(path).ok()).as_ref()?;
        let mut bytes = [0; 16 << 10];
        let length = file.read_at(&mut bytes, 0).ok()?;
        Some(String::from_utf8_lossy(&bytes[..length]).into_owned())
    }

    /// Returns the memory of the machine or, if it has less, of the control group, and the resident bytes of this process.
    fn measure(&mut self, groups: &Groups) -> Option<(Memory, u64)> {
        let status = self.read(Path::new("/proc/self"), "status").unwrap_or_default();
        let machine = self.read(Path::new("/proc"), "meminfo").and_then(|info| Memory::of_machine(&info));
        let group = groups.memory_by(&mut |dir, name| self.read(dir, name));
        Some((machine.into_iter().chain(group).reduce(Memory::min)?, dhow_metrics::process::resident_in(&status)))
    }
}

/// Ends this process before its machine or control group runs out of memory. With `memory.oom.group`, the kernel would kill the
/// node together with its compiler.
fn guard_memory(groups: &Groups, mut files: OpenFiles) {
    loop {
        if let Some((memory, _)) = files.measure(groups).filter(|(memory, own)| must_yield(*memory, *own)) {
            let limit = memory.limit >> 20;
            dhow_engine::abandon_compile(format!("too little is free of the {limit} MiB that the node has"));
        }
        std::thread::sleep(MEMORY_CHECK);
    }
}

/// The margin grows with the compiler's size, so a large one ends before a small one.
fn must_yield(memory: Memory, own_bytes: u64) -> bool {
    memory.available < (own_bytes / 2).min(MARGIN_BYTES).max(own_bytes / 16)
}
