//! Starts the compiler process: a child with limits, so that a hostile or huge program cannot take the node down.
//!
//! The binary re-executes itself with a hidden subcommand (`translate`). The child reads the program from standard
//! input and writes to a cache file on standard output; it needs no other files, sockets or secrets. It confines itself
//! and limits its time and mapped memory before reading any input, runs at the lowest priority, and exits with its
//! parent. It reports its result as one line of JSON on standard error. An embedder without that subcommand compiles
//! in-process.
//!
//! The parent watches the child's resident memory, which no limit of the system bounds.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Once;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use dhow_files::{Access, NewFile};
use serde::{Deserialize, Serialize};

use crate::compile::limits::{Budget, CompileLimits};
use crate::compile::linkers::EngineFamily;
use crate::compile::program::LoadError;
use crate::compile::queue::CompileJob;
use crate::compile::remote_compiler::RemoteCompiler;
use crate::compile::resident::Resident;
use crate::compile::target::{CodeSettings, Target};

/// The largest program that is read: more than twice a Kubernetes controller in Go. Compiling it takes about 5 GiB.
pub const WASM_BYTES_MAX: u64 = 256 << 20;
/// How long the parent waits beyond the child's own time: then the child hangs, and is killed.
const PATIENCE: Duration = Duration::from_secs(5);
/// Interval at which the parent checks the child's memory and looks for a cancellation.
const CHECK_EVERY: Duration = Duration::from_millis(20);
/// What a child may say; the rest is thrown away.
const WORDS_BYTES_MAX: u64 = 256 << 10;
/// Prefix of the line on standard error that carries the child's report.
pub(crate) const REPORT_PREFIX: &str = "dhow-compile-worker: ";
/// Prefix of the line that says why the child has no system call filter.
pub(crate) const UNCONFINED_PREFIX: &str = "dhow-compile-worker is not confined: ";
/// The child's exit code when its time is over.
pub(crate) const CODE_TIME: i32 = 75;
/// The child's exit code when the node has too little free memory.
pub(crate) const CODE_LOW_MEMORY: i32 = 76;

/// Where programs are compiled.
#[derive(Clone, Debug, Default)]
pub enum Compiler {
    /// In this process, without bounds: for tests and for libraries that cannot be executed.
    #[cfg(feature = "compiler")]
    #[default]
    InProcess,
    /// In a process of its own.
    Worker(Worker),
    /// By somebody else.
    Remote(RemoteCompiler),
    /// Nowhere: only what was compiled before can be run.
    #[cfg_attr(not(feature = "compiler"), default)]
    Nowhere,
}

/// The process that compiles.
#[derive(Clone, Debug)]
pub struct Worker {
    /// What is executed.
    pub program: PathBuf,
    /// Its arguments, before the limits and the target.
    pub args: Vec<OsString>,
    /// What it may use.
    pub limits: CompileLimits,
}

impl Worker {
    /// This very binary, also when its file was replaced meanwhile, with a verb that calls `compile_worker`.
    pub fn this_binary(verb: &str) -> Self {
        let program = PathBuf::from("/proc/self/exe");
        let args = vec![verb.into()];
        Self { program, args, limits: CompileLimits::default() }
    }
}

/// The exit status, output and resource usage of a child.
struct ChildEnd {
    status: ExitStatus,
    /// Its standard error.
    words: String,
    cpu_time: Duration,
    peak_bytes: u64,
}

/// The result that the compiler process reports.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum CompileReport {
    /// The code is complete; the suffix of its [`EngineFamily`].
    Done(String),
    NotWasm(String),
    UnknownImport(Vec<String>),
    NoEntryPoint,
    Compile(String),
    /// It does not lie in the program.
    Failed(String),
}

impl Compiler {
    /// Refuses a program that is far too large for the compiler's memory, without reading it.
    pub(crate) fn admit(&self, wasm: &Path) -> Result<(), LoadError> {
        let Self::Worker(worker) = self else { return Ok(()) };
        let budget = File::open(wasm).and_then(|file| Budget::of(&file, worker.limits)).map_err(failed(wasm))?;
        if budget.is_hopeless() { Err(too_large(budget)) } else { Ok(()) }
    }

    /// Makes the code of a program for another node, which has asked for such settings, and puts it into the file `to`,
    /// whole. Gives its kind. Blocks for seconds.
    pub fn compile_for(&self, settings: &CodeSettings, wasm: &Path, to: &Path) -> Result<String, LoadError> {
        let target = settings.target();
        let target = target.map_err(|why| LoadError::OtherSettings { settings: settings.to_string(), why })?;
        self.admit(wasm)?;
        self.compile(wasm, to, &target, &CompileJob::default()).map(|family| family.suffix().to_owned())
    }

    /// Compiles a program into the file `to`, which appears complete or not at all. Blocks for seconds. Only a worker
    /// process can be canceled.
    pub(crate) fn compile(
        &self,
        wasm: &Path,
        to: &Path,
        target: &Target,
        job: &CompileJob,
    ) -> Result<EngineFamily, LoadError> {
        write_code(wasm, to, |from, into| match self {
            #[cfg(feature = "compiler")]
            Self::InProcess => {
                let mut from = from;
                let mut into = into;
                let (family, code) = crate::compile::translate::translate(&mut from, target)?;
                io::Write::write_all(&mut into, &code).map_err(failed(to))?;
                Ok(family)
            }
            Self::Worker(worker) => {
                worker.run(from, into, &target.to_string(), job).map_err(failed(&worker.program))?
            }
            Self::Remote(_) | Self::Nowhere => Err(LoadError::NoCompiler),
        })
    }
}

/// Passes the program and a new file to `compile`, and names that file `to` if it succeeds.
fn write_code(
    wasm: &Path,
    to: &Path,
    compile: impl FnOnce(File, File) -> Result<EngineFamily, LoadError>,
) -> Result<EngineFamily, LoadError> {
    let from = File::open(wasm).map_err(failed(wasm))?;
    let file = NewFile::create(to, Access::Public).map_err(failed(to))?;
    let family = compile(from, file.try_clone().map_err(failed(to))?)?;
    file.commit().map_err(failed(to))?;
    Ok(family)
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> LoadError {
    move |source| LoadError::Io { path: path.to_owned(), source }
}

impl Worker {
    /// Compiles for a target that this release need not know, because the worker is of another one. Blocks.
    pub(crate) fn compile(&self, wasm: &Path, to: &Path, target: &str) -> Result<EngineFamily, LoadError> {
        write_code(wasm, to, |from, into| {
            self.run(from, into, target, &CompileJob::default()).map_err(failed(&self.program))?
        })
    }

    fn run(&self, from: File, to: File, target: &str, job: &CompileJob) -> io::Result<Result<EngineFamily, LoadError>> {
        let budget = Budget::of(&from, self.limits)?;
        let mut child = Command::new(&self.program)
            .args(&self.args)
            .arg(budget.limits.for_child().to_string())
            .arg(target)
            .env_clear()
            // Else our allocator takes a GiB before it is asked for anything, which counts against the limit.
            .env("MIMALLOC_ARENA_EAGER_COMMIT", "0")
            // A confined child cannot read its CPU quota.
            .env("RAYON_NUM_THREADS", thread::available_parallelism().map_or(1, usize::from).to_string())
            .current_dir("/")
            .stdin(from)
            .stdout(to)
            .stderr(Stdio::piped())
            .spawn()?;
        let ended = attend(&mut child, budget.limits, job);
        // Whatever went wrong, no child is left behind.
        if ended.is_err() {
            child.kill().ok();
            child.wait().ok();
        }
        let end = ended?;
        job.add_cpu_time(end.cpu_time);
        tracing::debug!(target, cpu_s = end.cpu_time.as_secs(), peak_mib = end.peak_bytes >> 20, "the compiler ended");
        if let Some(why) = end.words.lines().find_map(|line| line.strip_prefix(UNCONFINED_PREFIX)) {
            static WARNED: Once = Once::new();
            WARNED.call_once(|| {
                tracing::warn!(
                    why,
                    "the compiler runs without a seccomp filter, so a flaw in it exposes the node's keys"
                );
            });
        }
        Ok(judge(&end, budget))
    }
}

/// Waits for a child, and kills it when it hangs or takes too much memory.
fn attend(child: &mut Child, limits: CompileLimits, job: &CompileJob) -> io::Result<ChildEnd> {
    let mut said = child.stderr.take().ok_or(io::ErrorKind::BrokenPipe)?;
    #[expect(clippy::disallowed_methods, reason = "it carries one message")]
    let (sender, words) = mpsc::channel();
    thread::Builder::new().name("compile-words".to_owned()).spawn(move || {
        let mut text = Vec::new();
        let read = (&mut said).take(WORDS_BYTES_MAX).read_to_end(&mut text);
        let rest = io::copy(&mut said, &mut io::sink());
        // A child whose words cannot be read is judged by its end.
        if let Err(error) = read.and(rest) {
            tracing::debug!(%error, "reading the compiler's output failed");
        }
        sender.send(String::from_utf8_lossy(&text).into_owned()).ok();
    })?;
    let began = Instant::now();
    let max = Duration::from_secs(limits.wall_s).saturating_add(PATIENCE);
    let mut resident = Resident::default();
    let words = loop {
        match words.recv_timeout(CHECK_EVERY) {
            Ok(text) => break Some(text),
            Err(RecvTimeoutError::Disconnected) => break Some(String::new()),
            Err(RecvTimeoutError::Timeout) if job.is_canceled() => {
                return Err(io::ErrorKind::Interrupted.into());
            }
            Err(RecvTimeoutError::Timeout) => resident.measure(child),
        }
        if resident.peak_bytes > limits.memory_bytes || began.elapsed() >= max {
            child.kill()?;
            break None;
        }
    };
    let cpu_time = cpu_time(child);
    let status = child.wait()?;
    let status = if words.is_some() { status } else { ExitStatus::from_raw(CODE_TIME << 8) };
    Ok(ChildEnd { status, words: words.unwrap_or_default(), cpu_time, peak_bytes: resident.peak_bytes })
}

fn judge(end: &ChildEnd, budget: Budget) -> Result<EngineFamily, LoadError> {
    let ChildEnd { status, words, cpu_time, peak_bytes } = end;
    let CompileLimits { memory_bytes, cpu_s, wall_s, .. } = budget.limits;
    if *peak_bytes > memory_bytes {
        return Err(too_large(budget));
    }
    let answer = words.lines().rev().find_map(|line| line.strip_prefix(REPORT_PREFIX));
    let answer = answer.and_then(|text| serde_json::from_str(text).ok());
    let costly = |needs: String| Err(LoadError::TooCostly { needs });
    match (answer, status.code(), status.signal()) {
        (Some(CompileReport::Done(suffix)), Some(0), _) => EngineFamily::of_suffix(&suffix)
            .ok_or_else(|| LoadError::Compile { detail: format!("the compiler produced unknown output `{suffix}`") }),
        (Some(CompileReport::NotWasm(detail)), ..) => Err(LoadError::NotWasm { detail }),
        (Some(CompileReport::UnknownImport(names)), ..) => Err(LoadError::UnknownImport { names }),
        (Some(CompileReport::NoEntryPoint), ..) => Err(LoadError::NoEntryPoint),
        (Some(CompileReport::Compile(detail)), ..) if out_of_memory(&detail) => Err(too_large(budget)),
        (Some(CompileReport::Compile(detail)), ..) => Err(LoadError::Compile { detail }),
        (_, Some(CODE_LOW_MEMORY), _) if budget.estimate_bytes > memory_bytes => Err(too_large(budget)),
        // The limit can be all of the node's memory, which the compiler never gets.
        (_, Some(CODE_LOW_MEMORY), _) if *peak_bytes > memory_bytes / 3 * 2 => {
            costly(format!("the {} MiB of memory that the compiler could get", peak_bytes >> 20))
        }
        (Some(CompileReport::Failed(why)), Some(CODE_LOW_MEMORY), _) => {
            let needs = match budget.estimate_bytes {
                estimate if estimate > *peak_bytes => format!("about {} MiB", estimate >> 20),
                _ => format!("more than {} MiB", peak_bytes >> 20),
            };
            Err(LoadError::Failed { why: format!("that takes {needs} of memory, but {why}") })
        }
        (Some(CompileReport::Failed(why)), ..) => Err(LoadError::Failed { why }),
        // On one thread, the clock runs out just before the processor time does.
        (_, Some(CODE_TIME), _) if cpu_time.as_secs() >= cpu_s - cpu_s / 10 => costly(format!("{wall_s} s")),
        (_, Some(CODE_TIME), _) => Err(LoadError::TimedOut { wall_s, cpu_s: cpu_time.as_secs() }),
        (_, _, Some(libc::SIGXCPU)) => costly(format!("{cpu_s} s of CPU time")),
        _ if out_of_memory(words) => Err(too_large(budget)),
        (_, _, Some(libc::SIGKILL)) => {
            let why = "the compiler was killed; the node may be low on memory".to_owned();
            Err(LoadError::Failed { why })
        }
        _ => {
            tracing::warn!(%status, words = last_line(words), "the compiler crashed");
            Err(LoadError::Compile { detail: format!("the compiler crashed: {status}") })
        }
    }
}

fn too_large(budget: Budget) -> LoadError {
    let limit_mib = budget.limits.memory_bytes >> 20;
    let needs = match budget.estimate_bytes >> 20 {
        mib if mib > limit_mib => format!("the compiler's {limit_mib} MiB of memory (about {mib} MiB)"),
        _ => format!("{limit_mib} MiB of memory"),
    };
    LoadError::TooCostly { needs }
}

/// The processor time of a child that has not been waited for; zero without `/proc`.
fn cpu_time(child: &Child) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", child.id())).unwrap_or_default();
    // `utime` and `stime` are the 12th and 13th field after the name, in hundredths of a second.
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    Duration::from_millis(10 * fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<u64>().ok()).sum::<u64>())
}

fn last_line(words: &str) -> &str {
    words.lines().last().unwrap_or_default()
}

/// What Rust, and the system in Wasmtime's words, say when there is no more memory.
fn out_of_memory(words: &str) -> bool {
    ["memory allocation of", "Cannot allocate memory", "os error 12"].iter().any(|part| words.contains(part))
}

/// Reads a program's file.
pub(crate) fn read_program(path: &Path) -> Result<Vec<u8>, LoadError> {
    let failed = |source| LoadError::Io { path: path.to_owned(), source };
    let mut file = File::open(path).map_err(failed)?;
    read(&mut file)
}

/// Reads a program.
pub(crate) fn read(from: &mut File) -> Result<Vec<u8>, LoadError> {
    let failed = |error: io::Error| LoadError::Failed { why: format!("reading the program: {error}") };
    // `File::metadata` uses a system call that also takes paths, which a confined compiler cannot make.
    let len = rustix::fs::fstat(&*from).map_err(|error| failed(error.into()))?.st_size.cast_unsigned();
    if len > WASM_BYTES_MAX {
        let detail = format!("the program is {len} bytes; the limit is {WASM_BYTES_MAX}");
        return Err(LoadError::NotWasm { detail });
    }
    let mut bytes = Vec::with_capacity(usize::try_from(len).unwrap_or(0));
    from.take(WASM_BYTES_MAX).read_to_end(&mut bytes).map_err(failed)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(raw: i32, words: &str, cpu_s: u64) -> String {
        let status = ExitStatus::from_raw(raw);
        judged_with(
            &ChildEnd { status, words: words.to_owned(), cpu_time: Duration::from_secs(cpu_s), peak_bytes: 0 },
            40,
        )
    }

    fn judged_with(end: &ChildEnd, estimate_mib: u64) -> String {
        let limits = CompileLimits { memory_bytes: 64 << 20, cpu_s: 3, wall_s: 9, ..CompileLimits::default() };
        match judge(end, Budget { limits, estimate_bytes: estimate_mib << 20 }) {
            Ok(family) => family.suffix().to_owned(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn the_end_of_a_child_says_why() {
        let answer =
            |answer: &CompileReport| format!("noise\n{REPORT_PREFIX}{}\n", serde_json::to_string(answer).unwrap());
        for (raw, words, part) in [
            (0, answer(&CompileReport::Done("http.cwasm".to_owned())), "http.cwasm"),
            (0, answer(&CompileReport::Done("other".to_owned())), "the compiler produced unknown output `other`"),
            (0, String::new(), "crashed: exit status: 0"),
            (1 << 8, answer(&CompileReport::NoEntryPoint), "exports no entry point"),
            (
                1 << 8,
                answer(&CompileReport::UnknownImport(vec!["a".to_owned()])),
                "has imports that no node provides: `a`",
            ),
            (1 << 8, answer(&CompileReport::Compile("bad".to_owned())), "compiling the program failed: bad"),
            (1 << 8, answer(&CompileReport::Failed("full".to_owned())), "the program was not compiled: full"),
            (
                1 << 8,
                answer(&CompileReport::Compile("mmap (os error 12)".to_owned())),
                "more than 64 MiB of memory to compile",
            ),
            (libc::SIGABRT, "memory allocation of 9 bytes failed".to_owned(), "more than 64 MiB of memory to compile"),
            (libc::SIGXCPU, String::new(), "the module needs more than 3 s of CPU time to compile"),
            (CODE_TIME << 8, String::new(), "the module needs more than 9 s to compile"),
            (libc::SIGKILL, String::new(), "the program was not compiled: the compiler was killed"),
            (libc::SIGSEGV, String::new(), "crashed: signal: 11"),
            (101 << 8, "thread panicked".to_owned(), "crashed: exit status: 101"),
        ] {
            let said = judged(raw, &words, 3);
            assert!(said.contains(part), "{words}: {said}");
        }
        assert!(judged(CODE_TIME << 8, "", 1).contains("got only 1 s of CPU time in 9 s"));
    }

    #[test]
    fn a_lack_of_memory_is_reported_with_both_numbers() {
        let words = format!("{REPORT_PREFIX}{}", serde_json::json!({"Failed": "little is free"}));
        for (code, peak_mib, estimate_mib, expected) in [
            (CODE_TIME, 65, 40, "more than 64 MiB of memory to compile"),
            (CODE_TIME, 65, 90, "more than the compiler's 64 MiB of memory (about 90 MiB) to compile"),
            (CODE_LOW_MEMORY, 50, 90, "more than the compiler's 64 MiB of memory (about 90 MiB) to compile"),
            (CODE_LOW_MEMORY, 50, 40, "more than the 50 MiB of memory that the compiler could get to compile"),
            (CODE_LOW_MEMORY, 30, 20, "that takes more than 30 MiB of memory, but little is free"),
            (CODE_LOW_MEMORY, 20, 40, "that takes about 40 MiB of memory, but little is free"),
        ] {
            let status = ExitStatus::from_raw(code << 8);
            let end = ChildEnd { status, words: words.clone(), cpu_time: Duration::ZERO, peak_bytes: peak_mib << 20 };
            let said = judged_with(&end, estimate_mib);
            assert!(said.ends_with(expected), "{said}");
        }
    }
}
