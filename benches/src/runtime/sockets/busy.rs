//! Measures the Go server during a computation that allocates: the delay of a second request, and the computation's
//! processor time. Against a binary without preemption, the latter gives the cost of preemption.

use super::{Target, connect, get};
use crate::control::cpu;
use crate::figure;
use crate::runtime::median;
use std::time::{Duration, Instant};

/// Many short computations in turn, so that a change in the machine's load affects all sides alike.
const TURNS_PER_ROUND: usize = 60;
const SHORT: &str = "/compute/30";
const LONG: &str = "/compute/2000";
/// The pause between second requests. It is no multiple of Go's time slice.
const PAUSE: Duration = Duration::from_millis(23);

pub(super) fn measure(targets: &[&Target], rounds: usize) -> anyhow::Result<()> {
    let mut costs = vec![Vec::new(); targets.len()];
    for _ in 0..rounds * TURNS_PER_ROUND {
        for (target, costs) in targets.iter().zip(&mut costs) {
            let before = cpu(target.pid)?;
            get(target.port, SHORT)?;
            costs.push((cpu(target.pid)? - before).as_secs_f64() * 1e3);
        }
    }
    for (Target { side, port, .. }, costs) in targets.iter().zip(&mut costs) {
        figure(&format!("go, a computation, {side}"), format!("{:.2} ms of processor time", median(costs)));
        let mut delays = (0..rounds).map(|_| delays_ms(*port)).collect::<anyhow::Result<Vec<_>>>()?.concat();
        let longest = delays.iter().copied().fold(0.0, f64::max);
        let value = format!("{:.1} ms, at most {longest:.1} ms", median(&mut delays));
        figure(&format!("go, a request during a computation, {side}"), value);
    }
    Ok(())
}

/// Times requests on new connections during one long computation.
fn delays_ms(port: u16) -> anyhow::Result<Vec<f64>> {
    std::thread::scope(|scope| {
        let (computation, mut delays) = (scope.spawn(|| get(port, LONG)), Vec::new());
        std::thread::sleep(PAUSE);
        while delays.is_empty() || !computation.is_finished() {
            let began = Instant::now();
            connect(port)?;
            delays.push(began.elapsed().as_secs_f64() * 1e3);
            std::thread::sleep(PAUSE);
        }
        computation.join().expect("a request does not panic")?;
        Ok(delays)
    })
}
