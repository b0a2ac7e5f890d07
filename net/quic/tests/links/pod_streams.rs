//! The life of a connection between Pods of two nodes: ends, resets, flow control, and who sends its packets.

use crate::{Ca, Node, UNREAD_BYTES, at};
use bytes::Bytes;
use dhow_quic::StreamHeader;
use dhow_switch::{Listener, PodNet, ReadError, Stream, Traffic, idle};
use dhow_types::Uid;
use std::future::poll_fn;
use std::io::ErrorKind;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::{Builder, Runtime};

/// Far above what any step takes, and below the 5 s after which a keep-alive would carry forgotten packets along.
const SOON: Duration = Duration::from_secs(4);

struct Pods {
    nodes: (Node, Node),
    client: PodNet,
    server: PodNet,
    listener: Listener,
}

impl Pods {
    fn new() -> Pods {
        let ca = Ca::new();
        Pods::on((Node::start(&ca, "n1"), Node::start(&ca, "n2")))
    }

    fn on(nodes: (Node, Node)) -> Pods {
        let ranges = [("n1", "10.64.0.0/18", nodes.0.addr), ("n2", "10.64.64.0/18", nodes.1.addr)];
        nodes.0.learn(&ranges);
        nodes.1.learn(&ranges);
        let (client, server) = (nodes.0.pod("10.64.0.2"), nodes.1.pod("10.64.64.2"));
        let listener = server.listen(at("0.0.0.0:80"), 64).unwrap();
        Pods { nodes, client, server, listener }
    }

    async fn connect(&self) -> (Stream, Stream) {
        (self.client.connect(at("10.64.64.2:80")).await.unwrap(), self.listener.accept().await.unwrap())
    }

    /// Returns two connections: one as caller and callee, and one the other way round.
    async fn both_ways(&self) -> [(Stream, Stream); 2] {
        let (caller, callee) = self.connect().await;
        [self.connect().await, (callee, caller)]
    }
}

async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(SOON * 10, future).await.expect("the connection stands still")
}

/// Writes until neither the link nor the stream's queue takes more, and returns what was written.
async fn fill(stream: &Stream) -> Vec<u8> {
    let mut sent = Vec::new();
    while let room @ 1.. = stream.writable_bytes() {
        let bytes: Vec<u8> = (sent.len()..sent.len() + room).map(|at| (at % 251) as u8).collect();
        sent.extend_from_slice(&bytes);
        stream.try_write(bytes.into()).unwrap();
        assert!(sent.len() <= 2 * UNREAD_BYTES, "the writer is never held back");
        // Lets the stream's task pass the queue to the link.
        tokio::task::yield_now().await;
    }
    assert!(!stream.is_flushed() && sent.len() > UNREAD_BYTES / 2, "{}", sent.len());
    sent
}

async fn read_all(stream: &Stream) -> (Vec<u8>, ReadError) {
    let mut received = Vec::new();
    loop {
        soon(poll_fn(|cx| stream.poll_readable(cx))).await;
        match stream.try_read(50_000) {
            Ok(bytes) => received.extend_from_slice(&bytes.expect("the stream was readable")),
            Err(end) => return (received, end),
        }
    }
}

#[tokio::test]
async fn queued_bytes_are_delivered_after_a_close() {
    let pods = Pods::new();
    for (writer, mut reader) in pods.both_ways().await {
        let sent = fill(&writer).await;
        drop(writer);
        // A peer that writes more than the link holds before it reads.
        soon(reader.write_all(&vec![0; 2 * UNREAD_BYTES])).await.unwrap();
        assert!(read_all(&reader).await == (sent, ReadError::Eof));
    }
}

#[tokio::test]
async fn a_half_close_leaves_the_other_direction_open_and_all_bytes_are_counted() {
    let pods = Pods::new();
    let (caller, mut callee) = pods.connect().await;
    let sent = fill(&caller).await;
    caller.shutdown_write();
    assert!(caller.try_write("late".into()).is_err());
    assert!(read_all(&callee).await == (sent.clone(), ReadError::Eof));
    callee.write_all(b"answer").await.unwrap();
    drop(callee);
    assert_eq!(read_all(&caller).await, (b"answer".to_vec(), ReadError::Eof));
    assert_eq!(pods.server.traffic(), Traffic { rx_bytes: sent.len() as u64, tx_bytes: 6 });
    assert_eq!(pods.client.traffic().rx_bytes, 6);
}

#[tokio::test]
async fn single_bytes_arrive_in_order() {
    let pods = Pods::new();
    let (caller, callee) = pods.connect().await;
    let sent: Vec<u8> = (0..20_000).map(|at| (at % 251) as u8).collect();
    sent.iter().for_each(|byte| caller.try_write(Bytes::copy_from_slice(&[*byte])).unwrap());
    drop(caller);
    assert!(read_all(&callee).await == (sent, ReadError::Eof));
}

#[tokio::test]
async fn a_close_with_unread_input_is_a_reset() {
    let pods = Pods::new();
    for (mut first, second) in pods.both_ways().await {
        first.write_all(b"unread").await.unwrap();
        soon(poll_fn(|cx| second.poll_readable(cx))).await;
        drop(second);
        assert_eq!(read_all(&first).await, (Vec::new(), ReadError::Reset));
    }
}

#[tokio::test]
async fn an_answer_precedes_the_reset_for_unread_input() {
    let pods = Pods::new();
    // A stalled machine can miss the delay of the reset, but not every time.
    for _ in 0..20 {
        let (mut caller, mut callee) = pods.connect().await;
        caller.write_all(b"request").await.unwrap();
        callee.read_u8().await.unwrap();
        callee.write_all(b"no").await.unwrap();
        drop(callee);
        let (answer, end) = read_all(&caller).await;
        assert_eq!(end, ReadError::Reset);
        if answer == b"no" {
            return;
        }
    }
    panic!("the answer is always lost");
}

#[tokio::test]
async fn discarded_input_does_not_hold_the_writer_back() {
    let pods = Pods::new();
    let (mut caller, mut callee) = pods.connect().await;
    callee.shutdown_read();
    soon(caller.write_all(&vec![0; 3 * UNREAD_BYTES])).await.unwrap();
    assert_eq!(callee.try_read(1), Err(ReadError::Eof));
    callee.write_all(b"x").await.unwrap();
    assert_eq!(soon(caller.read_u8()).await.unwrap(), b'x');
}

#[tokio::test]
async fn an_end_is_noticed_behind_unread_bytes() {
    let pods = Pods::new();
    for end in [ReadError::Eof, ReadError::Reset] {
        let (mut caller, callee) = pods.connect().await;
        let ended = tokio::spawn(callee.ended());
        caller.write_all(&[7; 10_000]).await.unwrap();
        if end == ReadError::Eof {
            caller.shutdown_write()
        } else {
            caller.reset()
        }
        assert_eq!(soon(ended).await.unwrap(), end);
        if end == ReadError::Eof {
            assert_eq!(read_all(&callee).await, (vec![7; 10_000], end));
        }
    }
}

#[tokio::test]
async fn removing_a_pod_wakes_blocked_writers_on_both_nodes() {
    let pods = Pods::new();
    let ends = <[Stream; 2]>::from(pods.connect().await);
    for stream in &ends {
        fill(stream).await;
    }
    let writers = ends.map(|mut stream| {
        tokio::spawn(async move {
            let written = stream.write_all(&vec![0; 2 * UNREAD_BYTES]).await;
            // Kept open, so that only the removal ends the other one.
            (written.map_err(|error| error.kind()), stream)
        })
    });
    tokio::task::yield_now().await;
    pods.nodes.0.switch.remove_pod(&Uid::new("10.64.0.2"));
    let mut streams = Vec::new();
    for writer in writers {
        let (written, stream) = soon(writer).await.unwrap();
        assert_eq!(written, Err(ErrorKind::BrokenPipe));
        streams.push(stream);
    }
}

/// Returns a runtime whose only worker has parked once, and so runs deferred work.
fn guests() -> Runtime {
    let (parked, has_parked) = std::sync::mpsc::sync_channel(1);
    let hook = move || {
        idle::before_park();
        parked.try_send(()).ok();
    };
    let runtime = Builder::new_multi_thread().worker_threads(1).on_thread_park(hook).enable_all().build().unwrap();
    has_parked.recv().unwrap();
    runtime
}

#[test]
fn a_writer_sends_its_packets_while_the_links_runtime_is_stopped() {
    // The first runs only within `block_on`.
    let (links, guests, others) = (Builder::new_current_thread().enable_all().build().unwrap(), guests(), guests());
    let ca = Ca::new();
    let nodes = (links.block_on(async { Node::start(&ca, "n1") }), others.block_on(async { Node::start(&ca, "n2") }));
    let pods = links.block_on(async { Pods::on(nodes) });
    // Congestion control or pacing can hold a packet back, but not every time.
    let has_arrived = (1..20).any(|turn| {
        let (caller, mut callee) = links.block_on(pods.connect());
        let written = guests.spawn(async move { caller.try_write("x".into()).map(|()| caller) });
        let _caller = guests.block_on(written).unwrap().unwrap();
        others
            .block_on(async { tokio::time::timeout(Duration::from_millis(100) * turn, callee.read_u8()).await.is_ok() })
    });
    assert!(has_arrived);
}

#[test]
fn a_link_to_a_control_node_works_while_all_guests_are_busy() {
    let (links, guests) = (Builder::new_current_thread().enable_all().build().unwrap(), guests());
    let (ca, (release, blocked)) = (Ca::new(), std::sync::mpsc::channel::<()>());
    links.block_on(async {
        let pods = Pods::on((Node::start(&ca, "n1"), Node::start(&ca, "n2")));
        let (agent, control) = (&pods.nodes.0.endpoint, ca.endpoint("dhow-control", "dhow-control"));
        let (link, accepted) = tokio::join!(agent.connect(control.local_addr(), "dhow-control"), control.accept());
        let (link, accepted) = (link.unwrap(), accepted.unwrap());
        let ((mut caller, mut callee), (stops, stopped)) = (pods.connect().await, tokio::sync::oneshot::channel());
        guests.spawn(async move {
            // This traffic moves the reception to the worker, which then never parks again.
            for _ in 0..100 {
                caller.write_u8(1).await.unwrap();
                callee.read_u8().await.unwrap();
            }
            caller.write_u8(1).await.unwrap();
            stops.send(()).unwrap();
            blocked.recv().ok();
        });
        soon(stopped).await.unwrap();
        let mut question = accepted.open(&StreamHeader::Kubelet).await.unwrap();
        let (_, mut answer) = soon(link.accept()).await.unwrap();
        answer.write_u8(7).await.unwrap();
        assert_eq!(soon(question.read_u8()).await.unwrap(), 7);
    });
    drop(release);
}

#[test]
fn packets_leave_although_their_writer_stays_busy() {
    let (links, guests) = (Builder::new_current_thread().enable_all().build().unwrap(), guests());
    let pods = links.block_on(async { Pods::new() });
    let (caller, mut callee) = links.block_on(pods.connect());
    let (next, turns) = std::sync::mpsc::channel::<u8>();
    // The worker never parks again.
    guests.spawn(async move { turns.iter().for_each(|turn| caller.try_write(vec![turn].into()).unwrap()) });
    links.block_on(async {
        for turn in 0..20 {
            next.send(turn).unwrap();
            assert_eq!(tokio::time::timeout(SOON, callee.read_u8()).await.unwrap().unwrap(), turn);
            // Some writes follow at once, and some find the link quiet, with no acknowledgment or timer to carry them.
            tokio::time::sleep(Duration::from_millis(u64::from(turn % 4) * 20)).await;
        }
    });
    drop(next);
}
