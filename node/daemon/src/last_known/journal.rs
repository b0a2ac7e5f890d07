//! A key-value log on disk that survives a power cut during any write, and damage to one of its two copies.
//!
//! ```text
//! format<TAB>2
//! <key><TAB><JSON>        the last line for a key wins; an empty value removes the key
//! commit<TAB><CRC-32C>    of all bytes before this line; it ends each batch
//! ```
//!
//! A batch counts as a whole or not at all, so a reader gets a state that the agent once had: never a Pod without the
//! network policy that was saved before it. The first copy is synced before the second is touched. Format 1 has one
//! copy, and neither `format` nor `commit` lines. Only an index is kept in memory. All calls block.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::ops::Bound;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use dhow_files::{Access, NewFile};
use parking_lot::RwLock;
use serde::de::IgnoredAny;

const FORMAT: &str = "format";
const VERSION: &str = "2";
const COMMIT: &str = "commit";
/// A copy is rewritten when it is this much larger than twice its current values.
pub(super) const GROWTH_BYTES: u64 = 1 << 20;

/// New values by key. `None` removes the key.
pub(crate) type Batch = BTreeMap<String, Option<String>>;

/// The log. Any thread may read it, but only one may write at a time.
pub(crate) struct Journal {
    paths: [PathBuf; 2],
    view: RwLock<View>,
}

struct View {
    files: [Option<File>; 2],
    index: Index,
    /// The copies are damaged, differ or have an old format, so nothing may be appended to them.
    needs_rewrite: bool,
}

/// The committed content of a copy.
#[derive(Default)]
struct Index {
    entries: BTreeMap<String, Entry>,
    end: Position,
}

/// The place of a value in the file.
#[derive(Clone, Copy)]
struct Entry {
    offset: u64,
    len: usize,
    crc: u32,
}

/// The length and checksum of a file's first bytes.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Position {
    offset: u64,
    crc: u32,
}

/// The condition of a copy, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    Unusable,
    /// Only the last batch is incomplete.
    Torn,
    Intact,
    /// An earlier release wrote it, so any second copy is older.
    Format1,
}

impl Position {
    fn advance(&mut self, bytes: &[u8]) {
        self.offset += bytes.len() as u64;
        self.crc = crc32c::crc32c_append(self.crc, bytes);
    }

    /// Returns the entry for a line that starts here; `None` if it removes the key.
    fn entry(self, key: &str, value: &str) -> Option<Entry> {
        let offset = self.offset + key.len() as u64 + 1;
        (!value.is_empty()).then(|| Entry { offset, len: value.len(), crc: crc32c::crc32c(value.as_bytes()) })
    }

    fn write(&mut self, to: &mut impl Write, key: &str, value: &str) -> io::Result<Option<Entry>> {
        let entry = self.entry(key, value);
        let line = format!("{key}\t{value}\n");
        self.advance(line.as_bytes());
        to.write_all(line.as_bytes()).map(|()| entry)
    }

    fn checksum(self) -> String {
        format!("{:08x}", self.crc)
    }
}

impl Index {
    fn commit(&mut self, lines: impl IntoIterator<Item = (String, Option<Entry>)>, end: Position) {
        for (key, entry) in lines {
            match entry {
                Some(entry) => self.entries.insert(key, entry),
                None => self.entries.remove(&key),
            };
        }
        self.end = end;
    }
}

impl View {
    fn read(&self, entry: Entry) -> Option<String> {
        self.files.iter().flatten().find_map(|file| {
            let mut value = vec![0; entry.len];
            file.read_exact_at(&mut value, entry.offset).ok()?;
            String::from_utf8(value).ok().filter(|value| crc32c::crc32c(value.as_bytes()) == entry.crc)
        })
    }

    fn has(&self, key: &str, value: Option<&str>) -> bool {
        match (self.index.entries.get(key), value) {
            (Some(entry), Some(value)) => entry.len == value.len() && self.read(*entry).as_deref() == Some(value),
            (entry, value) => entry.is_none() && value.is_none(),
        }
    }
}

impl Journal {
    /// Opens the better of the two copies. The log is empty if neither is usable.
    pub(crate) fn open(path: &Path) -> Self {
        let paths = [path.to_owned(), path.with_extension("copy")];
        let files = paths.each_ref().map(|path| File::open(path).ok());
        let [first, second] = files.each_ref().map(|file| {
            file.as_ref().and_then(|file| scan(file).ok()).unwrap_or((Condition::Unusable, Index::default()))
        });
        let is_clean = [first.0, second.0] == [Condition::Intact; 2] && first.1.end == second.1.end;
        let needs_rewrite = !is_clean && files.iter().any(Option::is_some);
        let conditions = [first.0, second.0];
        let is_longer = conditions == [Condition::Torn; 2] && second.1.end.offset > first.1.end.offset;
        let (condition, index) = if second.0 > first.0 || is_longer { second } else { first };
        if needs_rewrite && condition == Condition::Unusable {
            tracing::warn!(?paths, "the saved state is damaged or from a later release; starting without it");
        } else if needs_rewrite && condition != Condition::Format1 {
            tracing::warn!(?paths, ?conditions, "repairing the saved state from the better of its two copies");
        }
        Self { paths, view: RwLock::new(View { files, index, needs_rewrite }) }
    }

    /// Returns the keys that start with `prefix`.
    pub(crate) fn keys(&self, prefix: &str) -> Vec<String> {
        with_prefix(&self.view.read().index.entries, prefix).map(|(key, _)| key.clone()).collect()
    }

    pub(crate) fn contains(&self, key: &str) -> bool {
        self.view.read().index.entries.contains_key(key)
    }

    /// Returns a value, unless it is missing or damaged in both copies.
    pub(crate) fn get(&self, key: &str) -> Option<String> {
        let view = self.view.read();
        view.read(*view.index.entries.get(key)?)
    }

    /// Writes the values that differ from the saved ones. Former values of confidential keys do not stay in the files.
    pub(crate) fn write(&self, mut batch: Batch, is_confidential: fn(&str) -> bool) -> io::Result<()> {
        let view = self.view.read();
        batch.retain(|key, value| !view.has(key, value.as_deref()));
        if batch.is_empty() && !view.needs_rewrite {
            return Ok(());
        }
        let Index { entries, end } = &view.index;
        let current_bytes: usize = entries.iter().map(|(key, entry)| key.len() + entry.len).sum();
        let must_rewrite = view.needs_rewrite
            || end.offset == 0
            || end.offset > 2 * current_bytes as u64 + GROWTH_BYTES
            || batch.keys().any(|key| is_confidential(key) && entries.contains_key(key));
        drop(view);
        let result = if must_rewrite { self.rewrite(&batch) } else { self.append(batch) };
        self.view.write().needs_rewrite = result.is_err();
        result
    }

    fn append(&self, batch: Batch) -> io::Result<()> {
        let mut end = self.view.read().index.end;
        let mut bytes = Vec::new();
        let mut lines = Vec::new();
        for (key, value) in batch {
            let entry = end.write(&mut bytes, &key, &value.unwrap_or_default())?;
            lines.push((key, entry));
        }
        end.write(&mut bytes, COMMIT, &end.checksum())?;
        for path in &self.paths {
            let mut file = OpenOptions::new().append(true).open(path)?;
            file.write_all(&bytes)?;
            file.sync_data()?;
        }
        self.view.write().index.commit(lines, end);
        Ok(())
    }

    /// Replaces both copies, value by value: they can be tens of megabytes.
    fn rewrite(&self, batch: &Batch) -> io::Result<()> {
        let mut file = BufWriter::new(NewFile::create(&self.paths[0], Access::Private)?);
        let mut index = Index::default();
        let view = self.view.read();
        index.end.write(&mut file, FORMAT, VERSION)?;
        let mut add = |key: &str, value: &str| {
            let entry = index.end.write(&mut file, key, value)?;
            index.entries.extend(entry.map(|entry| (key.to_owned(), entry)));
            io::Result::Ok(())
        };
        for (key, entry) in view.index.entries.iter().filter(|(key, _)| !batch.contains_key(*key)) {
            let lost =
                || io::Error::other(format!("`{key}` is damaged in both copies; restart the agent while online"));
            add(key, &view.read(*entry).ok_or_else(lost)?)?;
        }
        drop(view);
        batch.iter().try_for_each(|(key, value)| value.iter().try_for_each(|value| add(key, value)))?;
        index.end.write(&mut file, COMMIT, &index.end.checksum())?;
        file.into_inner()?.commit()?;

        let mut first = File::open(&self.paths[0])?;
        let mut copy = NewFile::create(&self.paths[1], Access::Private)?;
        io::copy(&mut first, &mut copy)?;
        copy.commit()?;
        let files = [Some(first), Some(File::open(&self.paths[1])?)];
        *self.view.write() = View { files, index, needs_rewrite: false };
        Ok(())
    }
}

/// Iterates over the part of a map whose keys start with `prefix`.
pub(super) fn with_prefix<'a, V>(
    map: &'a BTreeMap<String, V>,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a String, &'a V)> {
    let from = map.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    from.take_while(move |(key, _)| key.starts_with(prefix))
}

/// Indexes the committed batches of a copy.
fn scan(file: &File) -> io::Result<(Condition, Index)> {
    let mut reader = BufReader::new(file);
    let mut line = Vec::new();
    let mut index = Index::default();
    let mut at = Position::default();
    let mut lines = Vec::new();
    let mut may_be_format_1 = true;
    let mut has_bad_commit = false;
    let unusable = || Ok((Condition::Unusable, Index::default()));
    while reader.read_until(b'\n', &mut line)? > 0 {
        // A power cut damages only the last batch. Earlier damage would bring back a state of any age.
        if has_bad_commit {
            return unusable();
        }
        let start = at;
        at.advance(&line);
        let Some(whole) = line.strip_suffix(b"\n") else { break };
        match std::str::from_utf8(whole).ok().and_then(|whole| whole.split_once('\t')) {
            Some((FORMAT, VERSION)) | None => may_be_format_1 = false,
            Some((FORMAT, _)) => return unusable(),
            Some((COMMIT, checksum)) => {
                (may_be_format_1, has_bad_commit) = (false, checksum != start.checksum());
                if !has_bad_commit {
                    index.commit(lines.drain(..), at);
                }
            }
            Some((key, value)) => {
                may_be_format_1 = may_be_format_1 && is_format_1_line(key, value);
                lines.push((key.to_owned(), start.entry(key, value)));
            }
        }
        line.clear();
    }
    if may_be_format_1 && lines.iter().any(|(key, _)| key == super::RANGE) {
        index.commit(lines, at);
        return Ok((Condition::Format1, index));
    }
    match index.end {
        Position { offset: 0, .. } => unusable(),
        end if end == at => Ok((Condition::Intact, index)),
        _ => Ok((Condition::Torn, index)),
    }
}

fn is_format_1_line(key: &str, value: &str) -> bool {
    let is_key = key == super::RANGE || key.contains('/') && !key.contains(char::is_control);
    is_key && (value.is_empty() || serde_json::from_str::<IgnoredAny>(value).is_ok())
}

#[cfg(test)]
mod tests;
