//! The framing of MySQL's protocol.

use dhow_host::Route;
use mysql_common::constants::MAX_PAYLOAD_LEN;
use mysql_common::io::ParseBuf;
use mysql_common::proto::{MyDeserialize, MySerialize};

use crate::services::sql::wire::{Message, Wire};
use crate::services::sql::{Error, error_text};

// The first bytes of the server's packets.
pub(super) const OK: u8 = 0x00;
pub(super) const EOF: u8 = 0xfe;
const ERR: u8 = 0xff;

/// The codes of the errors with which a read-only server refuses a write.
const READ_ONLY: [u16; 3] = [1290, 1792, 1836];

pub(super) struct Packets {
    pub(super) wire: Wire,
    pub(super) route: Route,
    /// The number of the next packet in the current exchange.
    pub(super) sequence: u8,
    /// The address's `max_allowed_packet`. The wire applies the host's own limit.
    pub(super) bytes_max: usize,
}

impl Packets {
    /// Starts an exchange.
    pub(super) async fn command(&mut self, payload: &[u8]) -> Result<(), Error> {
        self.sequence = 0;
        self.send(payload).await
    }

    pub(super) async fn send(&mut self, payload: &[u8]) -> Result<(), Error> {
        self.check_length(payload.len())?;
        // A packet that is not full ends a payload, even if it is empty.
        let end = payload.len().is_multiple_of(MAX_PAYLOAD_LEN).then_some(&[][..]);
        for chunk in payload.chunks(MAX_PAYLOAD_LEN).chain(end) {
            let [low, middle, high, _] = (chunk.len() as u32).to_le_bytes();
            let packet = [&[low, middle, high, self.sequence][..], chunk].concat();
            self.wire.send(&packet).await?;
            self.sequence = self.sequence.wrapping_add(1);
        }
        Ok(())
    }

    /// The next payload. An error from the server ends the exchange, and is an [`Error::Query`].
    pub(super) async fn receive(&mut self) -> Result<Message, Error> {
        let mut message = self.wire.empty_message();
        loop {
            let [low, middle, high, sequence] = self.wire.read_header().await?;
            let length = u32::from_le_bytes([low, middle, high, 0]) as usize;
            self.check_length(message.len() + length)?;
            self.wire.read_body(&mut message, length).await?;
            self.sequence = sequence.wrapping_add(1);
            if length < MAX_PAYLOAD_LEN {
                break;
            }
        }
        let [ERR, low, high, ref rest @ ..] = message[..] else { return Ok(message) };
        self.wire.set_idle();
        let code = u16::from_le_bytes([low, high]);
        if READ_ONLY.contains(&code) {
            self.route.expire();
        }
        Err(Error::Query(match rest.strip_prefix(b"#").and_then(|rest| rest.split_at_checked(5)) {
            Some((state, text)) => format!("ERROR {code} ({}): {}", error_text(state), error_text(text)),
            None => format!("ERROR {code}: {}", error_text(rest)),
        }))
    }

    fn check_length(&self, bytes: usize) -> Result<(), Error> {
        match bytes <= self.bytes_max {
            true => Ok(()),
            false => Err(Error::Query(format!("a packet exceeds `max_allowed_packet={}`", self.bytes_max))),
        }
    }
}

pub(super) fn serialize(packet: &impl MySerialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    packet.serialize(&mut bytes);
    bytes
}

pub(super) fn parse<'a, T: MyDeserialize<'a, Ctx = ()>>(payload: &'a [u8]) -> Result<T, Error> {
    ParseBuf(payload).parse(()).map_err(|_| Error::malformed())
}
