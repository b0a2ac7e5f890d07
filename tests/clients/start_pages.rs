//! Runs the commands of the README and of the pages in `docs/start` as they are written. `docs/internals/testing.md` has
//! the notation.

#[allow(clippy::print_stdout, unreachable_pub, reason = "the sample is a program")]
#[path = "../../samples/embedded-node/src/main.rs"]
mod greenhouse;

use crate::harness::{DHOW, TIMEOUT, find_kubectl, has_programs};
use crate::helm::find_helm;
use dhow_testing::{Capability, CommandExt as _, Lines, skip, skip_unsupported};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Options of `unshare`. The network namespace frees the default ports, and the PID namespace ends `dhow up -d` with
/// the shell.
const ISOLATION: [&str; 5] = ["--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc"];

/// Prepares a home directory that also stands in for the clone. It is a tmpfs, so that a nearly full disk evicts no
/// Pod. `curl` retries, because a script can call a Service before the node has learned of its endpoints.
const SET_UP: &str = r#"
    exec 2>&1
    ip link set lo up
    mount -t tmpfs -o size=8g none "$HOME"
    cd
    mkdir bin
    ln -s "$DHOW" bin/dhow
    ln -s "$(command -v "$KUBECTL")" bin/kubectl
    ln -s "$(command -v "$HELM")" bin/helm
    ln -s "$ROOT/samples" samples
    PATH=$HOME/bin:$PATH
    printf '%s\n' silent show-error fail retry=5 retry-all-errors >.curlrc"#;

/// Replaces Cargo for the README's device. A build would take minutes, so [`device`] runs the same source. The test
/// harness takes the sample's arguments for names of further tests, which there are none of.
const CARGO: &str = r#"
    cargo() {
        [[ ${*:1:4} == 'run -p greenhouse --' ]]
        DHOW_TEST_DEVICE=1 exec "$TESTS" start_pages::device --exact --nocapture --test-threads=2 "${@:5}"
    }"#;

/// The program from which the README quotes its Rust code.
const QUOTED: &str = include_str!("../../samples/embedded-node/src/bin/thermometer.rs");

const CTRL_C: &str = "kill -INT $!; wait $!";

const END_OF_STEP: &str = "end of step";

/// Shell commands, and the lines that the page shows as their output.
struct Step<'a> {
    script: String,
    output: Vec<&'a str>,
}

/// A shell that exits when a command fails.
struct Shell {
    process: Child,
    lines: Lines,
}

#[test]
fn the_readme_works_as_written() {
    run_pages([Path::new(ROOT).join("README.md")]);
}

#[test]
fn commands_work_as_written() {
    let entries = std::fs::read_dir(Path::new(ROOT).join("docs/start")).unwrap();
    run_pages(entries.map(|entry| entry.unwrap().path()));
}

/// The sample's `main`, when [`CARGO`] executes this binary again.
#[test]
fn device() {
    if std::env::var_os("DHOW_TEST_DEVICE").is_some() {
        greenhouse::main().unwrap();
    }
}

#[allow(clippy::print_stdout, reason = "the output shows which step failed")]
fn run_pages(paths: impl IntoIterator<Item = PathBuf>) {
    let Some((kubectl, _)) = find_kubectl() else { return };
    let Some(helm) = find_helm(4).or_else(|| find_helm(3)) else {
        return skip("Helm is not installed: run `.ci/install helm3 helm4`");
    };
    if !has_programs(&["curl", "ip", "mount", "unshare"]) {
        return;
    }
    if !Command::new("unshare").args(ISOLATION).arg("true").output_in_time().unwrap().status.success() {
        return skip_unsupported(Capability::Namespaces);
    }
    for path in paths {
        println!("{}", path.display());
        let page = std::fs::read_to_string(&path).unwrap();
        let steps = steps(&page);
        assert!(!steps.is_empty(), "{} has no command that runs", path.display());
        let home = tempfile::tempdir().unwrap();
        let mut shell = Shell::start(home.path(), [("KUBECTL", &kubectl), ("HELM", &helm)]);
        for step in steps {
            println!("{}\nexpected output: {:?}", step.script, step.output);
            shell.run(&step);
        }
    }
}

fn steps(page: &str) -> Vec<Step<'_>> {
    let mut steps = Vec::new();
    let mut lines = page.lines();
    let mut previous = "";
    while let Some(indented) = lines.next() {
        let line = indented.trim_start();
        if line.starts_with("Press Ctrl-C") {
            steps.push(Step::new(CTRL_C));
        } else if let Some(language) = line.strip_prefix("```") {
            // A manifest needs the rest of its indentation.
            let indent = &indented[..indented.len() - line.len()];
            let block = lines.by_ref().map(|line| line.strip_prefix(indent).unwrap_or(line));
            let block: Vec<&str> = block.take_while(|line| *line != "```").collect();
            let exemption = previous.strip_prefix("<!-- not run: ").and_then(|rest| rest.strip_suffix(" -->"));
            match (exemption, language) {
                (Some(reason), _) => assert!(!reason.is_empty(), "{block:?} is exempt without a reason"),
                (None, "sh") => steps.push(Step::new(&block.join("\n"))),
                (None, "text") => steps.last_mut().expect("output follows a command").output.extend(block),
                (None, "rust") => assert!(is_quoted(&block), "{block:?} is not part of the compiled example"),
                (None, _) => panic!("{block:?} is not `sh`, `text` or `rust`, and is not exempt"),
            }
        }
        previous = line;
    }
    steps
}

fn is_quoted(block: &[&str]) -> bool {
    let source: Vec<&str> = QUOTED.lines().map(|line| line.strip_prefix("    ").unwrap_or(line)).collect();
    source.windows(block.len()).any(|lines| lines == block)
}

impl Step<'_> {
    fn new(commands: &str) -> Self {
        Self { script: commands.replace("# keeps running", "&"), output: Vec::new() }
    }
}

impl Shell {
    fn start(home: &Path, tools: [(&str, &str); 2]) -> Self {
        let mut process = Command::new("unshare")
            .args(ISOLATION)
            .args(["bash", "--norc", "-e"])
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap())
            .env("HOME", home)
            .envs([("DHOW", DHOW), ("ROOT", ROOT)])
            .env("TESTS", std::env::current_exe().unwrap())
            .envs(tools)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = Lines::read("shell", process.stdout.take().unwrap());
        let mut shell = Self { process, lines };
        shell.run(&Step::new(SET_UP));
        shell.run(&Step::new(CARGO));
        shell
    }

    /// Waits until the commands have returned and their output has appeared. A background command may print it later.
    fn run(&mut self, step: &Step) {
        let input = self.process.stdin.as_mut().unwrap();
        writeln!(input, "{{\n{}\n}} </dev/null; echo {END_OF_STEP}", step.script).unwrap();
        let deadline = Instant::now() + TIMEOUT;
        let mut expected = step.output.iter().peekable();
        let mut has_returned = false;
        while expected.peek().is_some() || !has_returned {
            let line = self.lines.line_within("", deadline.saturating_duration_since(Instant::now()));
            has_returned |= line.ends_with(END_OF_STEP);
            expected.next_if(|shown| is_shown_as(&line, shown));
        }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _killed = self.process.kill();
        let _reaped = self.process.wait();
    }
}

/// Whether the line has the words of `shown` in order, so that `…` and the width of a column match anything.
fn is_shown_as(line: &str, shown: &str) -> bool {
    shown.split([' ', '…']).try_fold(line, |rest, word| Some(rest.split_once(word)?.1)).is_some()
}
