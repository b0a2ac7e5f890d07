//! Turns a program's operations into the messages of one transfer, by the contract of embedded-hal's `I2c::transaction`.

use super::Message;
use super::interface::Operation;
use crate::hardware::fault::Fault;

/// The most messages that Linux takes in one transfer.
const OPERATIONS_MAX: usize = 42;
/// Maximum bytes of a transaction, in both directions together. They hold a bus of 100 kHz for 0.4 s.
const BYTES_MAX: u64 = 4096;

/// A transaction within the limits.
pub(super) struct Transaction {
    /// Adjacent operations of one kind are joined, because few controllers can omit the start between messages.
    pub(super) messages: Vec<Message>,
    read_lengths: Vec<usize>,
}

impl Transaction {
    pub(super) fn new(operations: Vec<Operation>) -> Result<Self, Fault> {
        if operations.len() > OPERATIONS_MAX {
            return Err(Fault::Unsupported("a transaction has at most 42 operations"));
        }
        if operations.iter().map(Operation::len).fold(0, u64::saturating_add) > BYTES_MAX {
            return Err(Fault::Unsupported("a transaction transfers at most 4096 bytes"));
        }
        let mut messages = Vec::new();
        let mut read_lengths = Vec::new();
        for operation in operations {
            let length = usize::try_from(operation.len()).expect("the length is within the limit");
            if let Operation::Read(_) = operation {
                read_lengths.push(length);
            }
            match (messages.last_mut(), operation) {
                (Some(Message::Read(buffer)), Operation::Read(_)) => buffer.resize(buffer.len() + length, 0),
                (Some(Message::Write(earlier)), Operation::Write(bytes)) => earlier.extend(bytes),
                (_, Operation::Read(_)) => messages.push(Message::Read(vec![0; length])),
                (_, Operation::Write(bytes)) => messages.push(Message::Write(bytes)),
            }
        }
        Ok(Self { messages, read_lengths })
    }

    /// Returns the bytes of each read, after the transfer.
    pub(super) fn into_reads(self) -> Vec<Vec<u8>> {
        let mut bytes = self.messages.into_iter().flat_map(|message| match message {
            Message::Read(bytes) => bytes,
            Message::Write(_) => Vec::new(),
        });
        self.read_lengths.into_iter().map(|length| bytes.by_ref().take(length).collect()).collect()
    }
}

impl Operation {
    fn len(&self) -> u64 {
        match self {
            Self::Read(length) => *length,
            Self::Write(bytes) => bytes.len() as u64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Operation::{Read, Write};
    use super::*;

    #[test]
    fn adjacent_operations_are_joined_and_their_reads_split_again() {
        let operations = vec![Write(vec![1]), Write(vec![2, 3]), Read(1), Read(0), Read(2), Write(vec![4]), Read(1)];
        let mut transaction = Transaction::new(operations).unwrap();
        let messages = |first: &[u8], second: &[u8]| {
            let reads = [first, second].map(|bytes| Message::Read(bytes.to_vec()));
            vec![Message::Write(vec![1, 2, 3]), reads[0].clone(), Message::Write(vec![4]), reads[1].clone()]
        };
        assert_eq!(transaction.messages, messages(&[0; 3], &[0]));
        transaction.messages = messages(&[5, 6, 7], &[8]);
        assert_eq!(transaction.into_reads(), [vec![5], vec![], vec![6, 7], vec![8]]);
    }

    #[test]
    fn transactions_are_limited() {
        let reads = |count: usize| (0..count).map(|_| Read(1)).collect();
        for (operations, is_allowed) in [
            (vec![Write(vec![0]), Read(4095)], true),
            (vec![Write(vec![0]), Read(4096)], false),
            (vec![Read(u64::MAX), Read(2)], false),
            (reads(42), true),
            (reads(43), false),
        ] {
            let case = format!("{operations:?}");
            assert_eq!(Transaction::new(operations).is_ok(), is_allowed, "{case}");
        }
    }
}
