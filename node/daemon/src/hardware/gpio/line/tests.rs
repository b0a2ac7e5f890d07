use std::future::{pending, ready};

use rustix::io::Errno;

use super::*;
use crate::hardware::gpio::stand_in::Wire;

fn line(options: &str) -> (Arc<Line>, Arc<Wire>) {
    let (settings, wire) = Wire::attach(&format!("a=/no/chip:0,{options}")).unwrap();
    (Line::new(settings), wire)
}

#[tokio::test(start_paused = true)]
async fn an_output_is_at_its_safe_level_unless_a_container_sets_it() {
    let (line, wire) = line("output,safe=high");
    assert_eq!(line.is_high().await, Ok(true));

    let lease = line.lease();
    lease.set(false).await.unwrap();
    assert!(!wire.is_high());
    lease.clone().end().await;
    assert!(wire.is_high(), "the container has ended");
    lease.set(false).await.unwrap();
    assert!(wire.is_high(), "a call of that container arrives late");
    drop(lease);

    let lease = line.lease();
    lease.set(false).await.unwrap();
    wire.fail_with(Some(Errno::IO));
    lease.end().await;
    assert!(matches!(line.is_high().await, Err(Fault::Other(_))));
    wire.fail_with(None);
    assert_eq!(line.is_high().await, Ok(true), "the next check repeats a reset that failed");

    let lease = line.lease();
    lease.set(false).await.unwrap();
    for (errno, fault) in [(Errno::NODEV, Fault::Disconnected), (Errno::BUSY, Fault::Busy)] {
        wire.fail_with(Some(errno));
        assert_eq!(lease.set(false).await, Err(fault));
    }
    wire.fail_with(None);
    assert_eq!(line.is_high().await, Ok(true), "the chip has returned");

    lease.set(false).await.unwrap();
    assert!(matches!(lease.next_edge(pending()).await, Err(Fault::Unsupported(_))));
    drop((lease, line));
    assert!(wire.is_high(), "the node is gone");
}

#[tokio::test(start_paused = true)]
async fn a_container_gets_each_edge_since_it_opened_the_line_or_learns_of_its_loss() {
    const FLOOD: u32 = 10_000;
    let (line, wire) = line("input");
    line.is_high().await.unwrap();
    wire.toggle();
    let lease = line.lease();
    let waiting = async || lease.next_edge(ready(())).await.unwrap();
    assert_eq!(waiting().await, None);
    assert!(matches!(lease.set(true).await, Err(Fault::Unsupported(_))));

    let (edge, ()) = tokio::join!(biased; lease.next_edge(pending()), async { wire.toggle() });
    assert_eq!(edge, Ok(Some(Edge { is_rising: false, time_ns: 0, lost: 0 })));

    (0..FLOOD).for_each(|_| wire.toggle());
    let mut received = 0;
    while waiting().await.is_some() {
        received += 1;
    }
    wire.toggle();
    assert_eq!(waiting().await.unwrap().lost, FLOOD - received);
}
