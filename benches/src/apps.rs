//! Runs 100 different HTTP applications, idle and under light load, and measures the memory of the whole cluster, its
//! processor time and the latency of requests.
//!
//! The peers are one `wasmtime serve` for each application, and Kubernetes' control plane with the same objects. They
//! need `wasmtime` 48, `etcd`, `kube-apiserver`, `kube-scheduler` and `kube-controller-manager`. A missing peer is
//! reported and skipped.

mod load;
mod sides;

use crate::control::Resident;
use crate::programs::Program;
use crate::runtime::median;
use crate::usage::cpu_time;
use load::Latency;
use sides::Side;
use std::time::{Duration, Instant};

/// The pause before idle memory is read. It is longer than the time after which an unused Pod turns dormant.
const SETTLE: Duration = Duration::from_secs(10);

pub(crate) struct Size {
    pub(crate) apps: usize,
    pub(crate) rounds: usize,
    /// The length of a round.
    pub(crate) seconds: u32,
}

/// One round of one side.
struct Sample {
    memory: Memory,
    millicores: f64,
    latency: Latency,
}

/// Sums over the processes of a side, in MB.
#[derive(Clone, Copy)]
struct Memory {
    pss: f64,
    anonymous: f64,
}

impl Memory {
    fn of(side: &Side) -> anyhow::Result<Self> {
        let each = side.pids().into_iter().map(Resident::of).collect::<anyhow::Result<Vec<_>>>()?;
        Ok(Self { pss: each.iter().map(|one| one.once).sum(), anonymous: each.iter().map(|one| one.own).sum() })
    }
}

pub(crate) async fn measure(Size { apps, rounds, seconds }: Size) -> anyhow::Result<()> {
    let programs = (0..apps).map(Program::new).collect::<anyhow::Result<Vec<_>>>()?;
    let kb = programs.iter().map(|program| program.wasm.len()).sum::<usize>() / apps / 1000;
    println!("{apps} Rust HTTP handlers of about {kb} KB. Each has its own generated function, and so its own digest.");
    let mut sides = Side::start_all().await?;
    for side in &sides {
        println!("  {:<16} {}", side.name(), side.description());
    }
    tokio::time::sleep(SETTLE).await;
    let empty = sides.iter().map(Memory::of).collect::<anyhow::Result<Vec<_>>>()?;
    for side in &mut sides {
        side.deploy(&programs).await?;
        load::until_answering(&programs, side.addresses())?;
    }
    println!("\n{:<58}{}", "", sides.iter().map(|side| format!("{:>16}", side.name())).collect::<String>());
    row("processes", 0, sides.iter().map(|side| Some(side.pids().len() as f64)));
    row("without applications: memory (PSS), MB", 0, empty.iter().map(|memory| Some(memory.pss)));
    idle(&sides, &programs, Duration::from_secs(seconds.into()) * u32::try_from(rounds)?).await?;
    loaded(&sides, &programs, rounds, seconds)
}

/// Measures all sides at once, after every application has answered a request.
async fn idle(sides: &[Side], programs: &[Program], length: Duration) -> anyhow::Result<()> {
    tokio::time::sleep(SETTLE).await;
    let meters = sides.iter().map(Meter::start).collect::<anyhow::Result<Vec<_>>>()?;
    tokio::time::sleep(length).await;
    let millicores = meters.iter().map(Meter::millicores).collect::<anyhow::Result<Vec<_>>>()?;
    let memory = sides.iter().map(Memory::of).collect::<anyhow::Result<Vec<_>>>()?;
    row("idle: memory (PSS), MB", 0, memory.iter().map(|memory| Some(memory.pss)));
    row("  anonymous memory, MB", 0, memory.iter().map(|memory| Some(memory.anonymous)));
    row(&format!("  processor time over {length:?}, millicores"), 1, millicores.into_iter().map(Some));
    let first = |side: &Side| side.serves().then(|| load::call_each(programs, side.addresses(), 1)).transpose();
    let first = sides.iter().map(first).collect::<anyhow::Result<Vec<_>>>()?;
    row("  the next request to each application, p50, ms", 2, first.iter().map(|one| Some(one.as_ref()?.p50_ms)));
    row("  the next request to each application, p99, ms", 2, first.iter().map(|one| Some(one.as_ref()?.p99_ms)));
    Ok(())
}

/// Measures the sides that serve requests in turn, and prints the medians of their rounds.
fn loaded(sides: &[Side], programs: &[Program], rounds: usize, seconds: u32) -> anyhow::Result<()> {
    let mut samples: Vec<Vec<Sample>> = sides.iter().map(|_| Vec::new()).collect();
    for _ in 0..rounds {
        for (side, samples) in sides.iter().zip(&mut samples).filter(|(side, _)| side.serves()) {
            // The side was idle during the turn of the other one.
            load::call_each(programs, side.addresses(), 1)?;
            let meter = Meter::start(side)?;
            let latency = load::call_each(programs, side.addresses(), seconds)?;
            samples.push(Sample { millicores: meter.millicores()?, memory: Memory::of(side)?, latency });
        }
    }
    let medians = |name: &str, decimals, value: fn(&Sample) -> f64| {
        let of = |samples: &Vec<Sample>| median(&mut samples.iter().map(value).collect::<Vec<_>>());
        row(name, decimals, samples.iter().map(|samples| (!samples.is_empty()).then(|| of(samples))));
    };
    medians("a request a second to each application: memory (PSS), MB", 0, |sample| sample.memory.pss);
    medians("  anonymous memory, MB", 0, |sample| sample.memory.anonymous);
    medians("  processor time, millicores", 1, |sample| sample.millicores);
    medians("  latency, p50, ms", 2, |sample| sample.latency.p50_ms);
    medians("  latency, p99, ms", 2, |sample| sample.latency.p99_ms);
    println!("The load figures are medians of {rounds} rounds of {seconds} s. Each request opens a new connection.");
    Ok(())
}

/// Measures the processor time of a side from its creation on.
struct Meter {
    pids: Vec<u32>,
    before: Duration,
    begun: Instant,
}

impl Meter {
    fn start(side: &Side) -> anyhow::Result<Self> {
        let pids = side.pids();
        Ok(Self { before: cpu_time(&pids)?, begun: Instant::now(), pids })
    }

    fn millicores(&self) -> anyhow::Result<f64> {
        Ok((cpu_time(&self.pids)? - self.before).div_duration_f64(self.begun.elapsed()) * 1000.0)
    }
}

fn row(name: &str, decimals: usize, values: impl Iterator<Item = Option<f64>>) {
    // Adding zero turns the -0 of an empty sum into 0.
    let cell = |value: Option<f64>| value.map_or("-".to_owned(), |value| format!("{:.decimals$}", value + 0.0));
    println!("{name:<58}{}", values.map(|value| format!("{:>16}", cell(value))).collect::<String>());
}
