//! The progress of the export through one log file.

use serde::{Deserialize, Serialize};

/// A position between two records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The offset in the file.
    pub bytes: u64,
    /// A running count of records. Only differences are meaningful.
    pub records: u64,
}

/// Three positions in a file, with `confirmed <= taken <= counted`. Nodes store this in format 1 of their export state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The collector has answered for the records before it.
    pub confirmed: Mark,
    /// The records before it have been put into a request.
    #[serde(skip)]
    pub taken: Mark,
    /// The records before it are known, so their loss can be reported after the file is gone.
    pub counted: Mark,
}

impl Progress {
    /// Starts at an offset, and ignores the records before it.
    pub fn at(bytes: u64) -> Self {
        let mark = Mark { bytes, records: 0 };
        Self { confirmed: mark, taken: mark, counted: mark }
    }

    /// Checks whether there is something to put into a request.
    pub fn has_untaken(&self) -> bool {
        self.taken.bytes < self.counted.bytes
    }

    /// Returns the number of records that are lost if the file is removed now.
    pub fn untaken_records(&self) -> u64 {
        self.counted.records.saturating_sub(self.taken.records)
    }

    /// Returns the size of the records that the collector has not answered for.
    pub fn pending_bytes(&self) -> u64 {
        self.counted.bytes.saturating_sub(self.confirmed.bytes)
    }

    /// Skips to an offset after which `records_left` records remain. Returns the number of skipped records.
    pub fn skip_to(&mut self, bytes: u64, records_left: u64) -> u64 {
        let skipped = self.untaken_records().saturating_sub(records_left);
        self.taken = Mark { bytes: bytes.min(self.counted.bytes), records: self.taken.records + skipped };
        self.confirmed = self.taken;
        skipped
    }
}
