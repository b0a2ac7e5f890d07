//! Time from saving a file under `dhow dev` to the new response, without the language's own build, and the requests
//! that fail meanwhile. It needs the toolchains of the Rust and JavaScript templates.

use super::languages::get;
use super::median;
use crate::cluster::{Cluster, dhow};
use crate::figure;
use anyhow::{Context as _, bail};
use dhow_testing::Process;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// The pause between the requests of the client.
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);

/// The time that one build may take.
const BUILD_TIMEOUT: Duration = Duration::from_secs(600);

/// A running `dhow dev`, and its lines of output with their times.
struct Dev {
    _process: Process,
    lines: mpsc::Receiver<(Instant, String)>,
}

pub(crate) fn measure(rounds: usize) -> anyhow::Result<()> {
    for (language, source) in [("rust", "src/app.rs"), ("js", "src/app.js")] {
        let (dir, cluster) = (tempfile::tempdir()?, Cluster::start()?);
        dhow()?.command().args(["new", "web", "--lang", language]).current_dir(&dir).output()?;
        let dev = Dev::start(&dir.path().join("web"), &cluster)?;
        let (_, ready) = dev.line("ready: ")?;
        let port = ready.split([':', ' ']).find_map(|word| word.parse().ok()).context("the URL has a port")?;
        let file = dir.path().join("web").join(source);
        let original = std::fs::read_to_string(&file)?;
        let (mut own_ms, mut build_ms, mut requests, mut failures) = (Vec::new(), Vec::new(), 0, 0);
        for round in 0..rounds {
            let greeting = format!("Version {round} of");
            let saved = Instant::now();
            std::fs::write(&file, original.replace("Hello from", &greeting))?;
            loop {
                requests += 1;
                match get(port) {
                    Ok(response) if response.contains(&greeting) => break,
                    Ok(_) => {}
                    Err(_) => failures += 1,
                }
                anyhow::ensure!(saved.elapsed() < BUILD_TIMEOUT, "the new version did not respond");
                std::thread::sleep(REQUEST_INTERVAL);
            }
            let (total, (began, _), (ended, _)) = (saved.elapsed(), dev.line("building ")?, dev.line("built ")?);
            build_ms.push((ended - began).as_secs_f64() * 1e3);
            own_ms.push((total - (ended - began)).as_secs_f64() * 1e3);
            dev.line("ready: ")?;
        }
        let (own, slowest) = (median(&mut own_ms), own_ms.last().copied().unwrap_or_default());
        figure(
            &format!("{language}: save to new response, without the build"),
            format!("{own:.0} ms, at most {slowest:.0}"),
        );
        figure(&format!("{language}: the build"), format!("{:.0} ms", median(&mut build_ms)));
        figure(&format!("{language}: failed requests in {rounds} reloads"), format!("{failures} of {requests}"));
    }
    Ok(())
}

impl Dev {
    fn start(project: &Path, cluster: &Cluster) -> anyhow::Result<Self> {
        let (reader, writer) = std::io::pipe()?;
        let mut command = dhow()?.client(cluster.kubeconfig());
        command.args(["dev", "--port", "0"]).current_dir(project);
        let process = Process::spawn(command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer))?;
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            BufReader::new(reader)
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send((Instant::now(), line)))
        });
        Ok(Self { _process: process, lines })
    }

    fn line(&self, prefix: &str) -> anyhow::Result<(Instant, String)> {
        loop {
            match self.lines.recv_timeout(BUILD_TIMEOUT).context("waiting for `dhow dev`")? {
                (at, line) if line.starts_with(prefix) => return Ok((at, line)),
                (_, line) if line.starts_with("error: ") => bail!("`dhow dev`: {line}"),
                _ => {}
            }
        }
    }
}
