//! The observer of the connections that guests accept.
//!
//! The input is the turns of client and server, separated by `|`.

use dhow_mesh::http1::{Event, Observer};

use crate::Outcome;

/// Checks that the events do not depend on how the bytes are split, and that each response has a request.
pub fn run(input: &[u8]) -> Outcome {
    let whole = observe(input, usize::MAX);
    for size in [1, 7, 50] {
        assert_eq!(observe(input, size), whole, "in pieces of {size}");
    }
    let (events, mut unanswered) = (whole.0, 0_usize);
    for (index, event) in events.iter().enumerate() {
        match event {
            Event::Request => unanswered += 1,
            Event::Response(_) => unanswered = unanswered.checked_sub(1).expect("a response has a request"),
            Event::Complete => assert_ne!(unanswered, 0),
            Event::Idle => assert_eq!(unanswered, 0),
            Event::Opaque => assert_eq!(index + 1, events.len()),
        }
    }
    if events.contains(&Event::Opaque) { Outcome::Rejected } else { Outcome::Parsed }
}

fn observe(input: &[u8], size: usize) -> (Vec<Event>, bool) {
    let (mut observer, mut events) = (Observer::default(), Vec::new());
    for (turn, bytes) in input.split(|byte| *byte == b'|').enumerate() {
        for piece in bytes.chunks(size) {
            match turn % 2 {
                0 => observer.handle_received(piece, |event| events.push(event)),
                _ => observer.handle_sent(piece, |event| events.push(event)),
            }
        }
    }
    (events, observer.owes_response())
}
