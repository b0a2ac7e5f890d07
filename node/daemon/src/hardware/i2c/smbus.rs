//! Finds the SMBus command that sends the same bytes as a transfer. The controllers of many PCs have only these commands.

use super::Message;

/// The most data in one SMBus command.
pub(super) const BLOCK_MAX: usize = 32;

/// An SMBus command. The first byte of a transfer is its register. Words are sent with the low byte first.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Command<'a> {
    Quick,
    SendByte(u8),
    WriteByte(u8, u8),
    WriteWord(u8, u16),
    WriteBlock(u8, &'a [u8]),
    ReceiveByte,
    ReadByte(u8),
    ReadWord(u8),
    ReadBlock(u8, u8),
}

/// Prefers the commands for bytes and words, because some controllers lack those for blocks.
pub(super) fn command(messages: &[Message]) -> Option<Command<'_>> {
    match messages {
        [Message::Write(bytes)] => match bytes[..] {
            [] => Some(Command::Quick),
            [byte] => Some(Command::SendByte(byte)),
            [register, byte] => Some(Command::WriteByte(register, byte)),
            [register, low, high] => Some(Command::WriteWord(register, u16::from_le_bytes([low, high]))),
            [register, ref block @ ..] => (block.len() <= BLOCK_MAX).then_some(Command::WriteBlock(register, block)),
        },
        [Message::Read(buffer)] if buffer.len() == 1 => Some(Command::ReceiveByte),
        [Message::Write(bytes), Message::Read(buffer)] => match (&bytes[..], buffer.len()) {
            (&[register], 1) => Some(Command::ReadByte(register)),
            (&[register], 2) => Some(Command::ReadWord(register)),
            (&[register], length @ 3..=BLOCK_MAX) => Some(Command::ReadBlock(register, length as u8)),
            _ => None,
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_transfer_with_the_same_bytes_is_a_command() {
        let write = |bytes: &[u8]| Message::Write(bytes.to_vec());
        let read = |length: usize| Message::Read(vec![0; length]);
        for (messages, expected) in [
            (vec![write(&[])], Some(Command::Quick)),
            (vec![write(&[7])], Some(Command::SendByte(7))),
            (vec![write(&[7, 1])], Some(Command::WriteByte(7, 1))),
            (vec![write(&[7, 1, 2])], Some(Command::WriteWord(7, 0x0201))),
            (vec![write(&[7; 33])], Some(Command::WriteBlock(7, &[7; 32]))),
            (vec![write(&[7; 34])], None),
            (vec![read(1)], Some(Command::ReceiveByte)),
            (vec![read(2)], None),
            (vec![write(&[7]), read(1)], Some(Command::ReadByte(7))),
            (vec![write(&[7]), read(2)], Some(Command::ReadWord(7))),
            (vec![write(&[7]), read(32)], Some(Command::ReadBlock(7, 32))),
            (vec![write(&[7]), read(33)], None),
            (vec![write(&[7, 1]), read(1)], None),
            (vec![read(1), write(&[7])], None),
        ] {
            assert_eq!(command(&messages), expected, "{messages:?}");
        }
    }
}
