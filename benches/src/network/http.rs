//! Measures HTTP between Pods: the rate, the cost of a request, and the latency of one connection alone.
//!
//! It compares the link between two nodes with one node and with other transports. Within a case, every path has the
//! same client and server programs, in Pods of the same nodes. Needs `wrk` and `nginx`, and reports if one is missing.

use super::load::{Load, Sample, wrk};
use super::paths::Path::{Hyper, Nginx, Other, Same, Tcp};
use super::paths::{Entry, Path, Paths, Server};
use super::{TIMEOUT, median};
use crate::usage::until_compiled;
use anyhow::ensure;
use std::process::Command;
use std::time::{Duration, Instant};

/// A client, a server and the paths between them. The first path is the baseline.
struct Case {
    /// Its name for `--only`.
    name: &'static str,
    title: &'static str,
    client: Client,
    connections: u32,
    server: Server,
    paths: &'static [Path],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Client {
    Wrk,
    /// The client Pod with a verb of `benches/guests/load.rs`.
    Pod(&'static str),
}

const KEPT: Case = Case {
    name: "kept",
    title: "Pod to Pod on 32 kept connections: a request on each, then all responses",
    client: Client::Pod("kept"),
    connections: 32,
    server: Server::Hello { reuse: 128 },
    paths: &[Same, Other, Tcp, Hyper, Nginx],
};

const NEW: Case = Case {
    name: "new",
    title: "Pod to Pod on a new connection for each request, one after the other",
    client: Client::Pod("new"),
    connections: 1,
    paths: &[Same, Other, Nginx],
    ..KEPT
};

const LINKS: [Case; 5] = [
    Case {
        name: "node-port",
        title: "`wrk -t1 -c32` to a node port of the first node, or to the first proxy; `wrk`'s usage is not counted",
        client: Client::Wrk,
        paths: &[Same, Other, Nginx],
        ..KEPT
    },
    KEPT,
    NEW,
    Case {
        name: "wasi-http",
        title: "outgoing `wasi:http` on pooled connections: 32 requests, then all responses",
        client: Client::Pod("wasi-http"),
        paths: &[Same, Other, Nginx],
        ..KEPT
    },
    Case {
        name: "wasi-http-new",
        title: "outgoing `wasi:http`, one request after the other, to a server that closes each connection",
        client: Client::Pod("wasi-http"),
        connections: 1,
        server: Server::Closing,
        paths: &[Same, Other],
    },
];

/// Ratios that are printed in addition to those with the baseline.
const COMPARED: [(Path, Path); 3] = [(Other, Tcp), (Other, Hyper), (Other, Nginx)];

/// One connection alone is measured for this fraction of a round's length.
const ALONE_DIVISOR: u32 = 10;

/// The selection from the command line.
#[derive(Clone, Copy)]
pub(crate) struct Options<'a> {
    pub(crate) seconds: u32,
    pub(crate) rounds: usize,
    /// Names of cases and paths. If it names no case, all cases run, and likewise for paths.
    pub(crate) only: &'a [String],
}

pub(crate) async fn links(options: Options<'_>) -> anyhow::Result<()> {
    let selected = select(&LINKS, options.only)?;
    let mut paths = Paths::start().await?;
    println!("Medians of {} rounds of {} s, with the paths in turn.", options.rounds, options.seconds);
    println!("The server is `samples/hello-http`, and an instance answers 128 requests, unless the case differs.");
    println!("CPU time and context switches are those of both nodes, which run the Pods, and of a path's proxies.");
    println!("Datagrams and segments are all that the machine sends; a GSO batch is one datagram.");
    let mut described = Vec::new();
    for path in selected.iter().flat_map(|(_, paths)| paths) {
        if !described.contains(&path) {
            println!("  {:<8} {}", path.name(), path.describe().1);
            described.push(path);
        }
    }
    for (case, selected) in &selected {
        let rows = run(&mut paths, case, selected, options).await?;
        print(case, &rows);
    }
    Ok(())
}

/// Returns the cases and paths that are requested and whose tools are installed.
fn select<'a>(cases: &'a [Case], only: &[String]) -> anyhow::Result<Vec<(&'a Case, Vec<Path>)>> {
    let case_names: Vec<&str> = cases.iter().map(|case| case.name).collect();
    let mut path_names: Vec<&str> = cases.iter().flat_map(|case| case.paths).map(|path| path.name()).collect();
    path_names.sort_unstable();
    path_names.dedup();
    for name in only {
        let is_known = case_names.contains(&name.as_str()) || path_names.contains(&name.as_str());
        ensure!(is_known, "`--only {name}` is neither a case {case_names:?} nor a path {path_names:?}");
    }
    let is_named = |name: &&str| only.iter().any(|named| named == name);
    let is_wanted = |name: &str, among: &[&str]| is_named(&name) || !among.iter().any(is_named);
    let is_installed = |program: &str, case: &Case| {
        let runs = Command::new(program).arg("-v").output().is_ok();
        if !runs {
            println!("SKIPPED: `{program}` in the case `{}`: it is not installed", case.name);
        }
        runs
    };
    let mut selected = Vec::new();
    for case in cases.iter().filter(|case| is_wanted(case.name, &case_names)) {
        let paths = case.paths.iter().copied().filter(|path| is_wanted(path.name(), &path_names));
        let paths: Vec<Path> = paths.filter(|path| *path != Nginx || is_installed("nginx", case)).collect();
        if !paths.is_empty() && (case.client != Client::Wrk || is_installed("wrk", case)) {
            selected.push((case, paths));
        }
    }
    Ok(selected)
}

/// The samples of one path.
struct Row {
    path: Path,
    address: String,
    loaded: Vec<Sample>,
    /// With one connection. Empty if the case has only one anyway.
    alone: Vec<Sample>,
}

async fn run(paths: &mut Paths, case: &Case, selected: &[Path], options: Options<'_>) -> anyhow::Result<Vec<Row>> {
    paths.serve(case.name, case.server).await?;
    let entry = if case.client == Client::Wrk { Entry::Host } else { Entry::ClientPod };
    let mut rows = Vec::new();
    for &path in selected {
        rows.push(Row { path, address: paths.open(entry, path).await?, loaded: Vec::new(), alone: Vec::new() });
    }
    until_compiled(&paths.pids(Same)).await;
    let sample = async |load: Load<'_>| match case.client {
        Client::Wrk => wrk(load),
        Client::Pod(verb) => paths.client.run(verb, load).await,
    };
    for row in &rows {
        // This also fills the connection pools on the path.
        let probe = Load { to: &row.address, connections: case.connections, length: Duration::ZERO, pids: &[] };
        let begun = Instant::now();
        while let Err(error) = sample(probe).await {
            ensure!(begun.elapsed() < TIMEOUT, "the path `{}` does not answer: {error:#}", row.path.name());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    let length = Duration::from_secs(options.seconds.into());
    for _ in 0..options.rounds {
        for Row { path, address, loaded, alone } in &mut rows {
            let pids = paths.pids(*path);
            let load = Load { to: address, connections: case.connections, length, pids: &pids };
            loaded.push(sample(load).await?);
            // `wrk` runs for at least a second, so it measures one connection only once.
            if case.connections > 1 && (case.client != Client::Wrk || alone.is_empty()) {
                alone.push(sample(Load { connections: 1, length: length / ALONE_DIVISOR, ..load }).await?);
            }
        }
    }
    Ok(rows)
}

fn print(case: &Case, rows: &[Row]) {
    let of = |samples: &[Sample], value: fn(&Sample) -> f64| median(&mut samples.iter().map(value).collect::<Vec<_>>());
    let rate = |row: &Row| of(&row.loaded, |sample| sample.rate);
    println!("\n{}: {}", case.name, case.title);
    println!("{:51}{:-^39}  {:-^19}", "", " for each request ", " one connection ");
    println!(
        "  path     requests/s     slowest to fastest  ratio   CPU µs  switches datagrams  segments     p50 µs    p99 µs"
    );
    for row in rows {
        let rates = || row.loaded.iter().map(|sample| sample.rate);
        let range = format!("{:.0} to {:.0}", rates().fold(f64::MAX, f64::min), rates().fold(0.0, f64::max));
        let alone = if row.alone.is_empty() { &row.loaded } else { &row.alone };
        println!(
            "  {:<8} {:>10.0} {range:>22} {:>6.2} {:>8.1} {:>9.2} {:>9.2} {:>9.2} {:>10.0} {:>9.0}",
            row.path.name(),
            rate(row),
            rate(row) / rate(&rows[0]),
            of(&row.loaded, |sample| sample.usage.cpu.as_secs_f64() * 1e6 / sample.count),
            of(&row.loaded, |sample| sample.usage.switches as f64 / sample.count),
            of(&row.loaded, |sample| sample.usage.datagrams as f64 / sample.count),
            of(&row.loaded, |sample| sample.usage.segments as f64 / sample.count),
            of(alone, |sample| sample.p50_us),
            of(alone, |sample| sample.p99_us),
        );
    }
    let find = |path| rows.iter().find(|row| row.path == path).map(rate);
    for (path, peer) in COMPARED {
        if let Some((ours, theirs)) = find(path).zip(find(peer)) {
            println!("  {} has {:.2} times the rate of {}", path.name(), ours / theirs, peer.name());
        }
    }
}
