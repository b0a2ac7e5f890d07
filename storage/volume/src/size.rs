//! The measure of a volume's size: the pages that hold data, each file once, and a fixed amount for each name.
//!
//! A copy counts the same pages from the changes that it receives (`copy/pages.rs`), and so never exceeds its primary.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use dhow_files::Entries;
use rustix::fs::FileType;

/// The unit in which common file systems allocate space.
pub const PAGE_BYTES: u64 = 4096;
/// The size of a name: about what the kernel keeps for it and its inode. Without it, empty files would be unlimited.
pub const NAME_BYTES: u64 = 1024;

/// Returns the numbers of the pages that a write touches.
pub fn pages_of(offset: u64, len: usize) -> Range<u64> {
    let first = offset / PAGE_BYTES;
    first..if len == 0 { first } else { offset.saturating_add(len as u64).div_ceil(PAGE_BYTES) }
}

/// The space that a set of files takes.
#[derive(Debug, Default)]
pub struct Usage {
    /// Bytes that are allocated on the disk.
    pub allocated: u64,
    pub names: u64,
    /// The counted files that may be seen again, by inode number.
    shared: BTreeSet<u64>,
}

impl Usage {
    /// Measures everything below a directory. Blocks.
    #[allow(clippy::unnecessary_cast, reason = "the type of `st_blocks` differs between architectures")]
    pub fn of(dir: &Path) -> io::Result<Self> {
        let mut usage = Self::default();
        let mut entries = Entries::new(dir);
        while let Some(entry) = entries.next_entry().transpose()? {
            if let Some(stat) = entry.stat()? {
                let is_shared = entry.kind != FileType::Directory && stat.st_nlink != 1;
                usage.count(is_shared.then_some(stat.st_ino), stat.st_blocks as u64);
            }
        }
        Ok(usage)
    }

    /// Counts a name, or an open file that has none.
    pub fn include(&mut self, meta: &Metadata) {
        self.count((!meta.is_dir() && meta.nlink() != 1).then_some(meta.ino()), meta.blocks());
    }

    /// Returns the size that is compared with a claim's.
    pub fn size(&self) -> u64 {
        self.allocated.saturating_add(self.names * NAME_BYTES)
    }

    fn count(&mut self, shared: Option<u64>, blocks: u64) {
        self.names += 1;
        if shared.is_none_or(|inode| self.shared.insert(inode)) {
            self.allocated = self.allocated.saturating_add(blocks.saturating_mul(512));
        }
    }
}
