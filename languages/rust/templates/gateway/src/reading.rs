//! Turns an MQTT message into the JSON object that the receiver gets.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::time::{SystemTime, UNIX_EPOCH};

/// Keeps each request small enough for the receiver and for a slow link.
const MESSAGE_BYTES_MAX: usize = 16 << 10;

#[derive(Clone, Copy)]
pub struct Message<'a> {
    pub device: &'a str,
    pub topic: &'a str,
    pub payload: &'a [u8],
    pub time: SystemTime,
    pub random: [u8; 16],
}

pub struct Reading {
    pub id: String,
    pub json: String,
}

impl Reading {
    /// Fails if the message can never be forwarded. The node then sets it aside, and goes on.
    pub fn new(message: &Message) -> Result<Self> {
        let size = message.topic.len() + message.payload.len();
        ensure!(
            size <= MESSAGE_BYTES_MAX,
            "the message has {size} bytes, and the limit is {MESSAGE_BYTES_MAX}"
        );
        // Many databases refuse a NUL character in text.
        let (encoding, payload) = match str::from_utf8(message.payload) {
            Ok(text) if !text.contains('\0') => ("text", text.to_owned()),
            _ => ("hex", hex(message.payload)),
        };
        let id = id(message);
        let time = message.time.duration_since(UNIX_EPOCH).unwrap_or_default();
        let object = json!({
            "id": id,
            "device": message.device,
            "topic": message.topic,
            "time_ms": time.as_millis(),
            "encoding": encoding,
            "payload": payload,
        });
        let json = object.to_string();
        Ok(Self { id, json })
    }
}

/// Uses no clock and no counter, which repeat after a clock step, a restore or a new device.
///
/// A payload with an `id` of its own gets the same ID when the broker delivers it again. Other
/// equal payloads may be different measurements, so each gets a new ID.
fn id(message: &Message) -> String {
    let payload = serde_json::from_slice::<Value>(message.payload);
    let has_id = payload.is_ok_and(|payload| payload.get("id").is_some());
    let digest = Sha256::new()
        .chain_update(format!("{}\0{}\0", message.device, message.topic))
        .chain_update(if has_id {
            message.payload
        } else {
            &message.random
        });
    hex(&digest.finalize()[..16])
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Message = Message {
        device: "gw-1",
        topic: "readings/a",
        payload: br#"{"id":7}"#,
        time: UNIX_EPOCH,
        random: [1; 16],
    };

    #[test]
    fn only_a_payload_with_an_id_is_recognized_again() {
        for (payload, is_same) in [(FIRST.payload, true), (b"21.5", false), (b"{}", false)] {
            let first = Message { payload, ..FIRST };
            let again = Message {
                time: SystemTime::now(),
                random: [2; 16],
                ..first
            };
            assert_eq!(id(&first) == id(&again), is_same);
        }
        let device = "gw-2";
        assert_ne!(id(&FIRST), id(&Message { device, ..FIRST }));
    }

    #[test]
    fn a_payload_that_is_not_text_is_hex() {
        for (payload, sent) in [(&b"ON"[..], "ON"), (b"\xff", "ff"), (b"a\0", "6100")] {
            let reading = Reading::new(&Message { payload, ..FIRST }).unwrap();
            let object: Value = serde_json::from_str(&reading.json).unwrap();
            assert_eq!(object["payload"], sent);
        }
    }
}
