//! Reads container logs for `kubectl logs`.
//!
//! A log consists of lines of the form `<time> <stream> <F|P> <text>`, where `P` marks a partial line that continues in
//! the next one. The file is rotated to `<file>.1`, `<file>.2`…, with 1 the newest. A reader starts in the oldest file
//! that it needs and continues through the newer ones. When following, it waits at the end of the file, across
//! rotations, until the container exits. It keeps unread files open, because rotation renames them and removes the
//! oldest. A follower that is so slow that it still misses a file gets a line that reports the gap. When the node
//! removes the whole log, it hands the last files to the follower.

use dhow_files::if_found;
use std::cmp::Reverse;
use std::fs::{File, Metadata};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dhow_logs::record::Part;
use dhow_types::Time;

use crate::logs::removal::{Handover, Readers};

/// How long a follower waits before it looks for more.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// What is read from the disk and sent in one piece.
const CHUNK_BYTES: usize = 64 * 1024;
/// Rotated files that a follower holds open, of 10 MiB each. A log that has grown by more since is read with a gap: held
/// files take room on the disk also after they were removed.
const HELD_FILES_MAX: usize = 32;
/// What a follower reads in the place of what it has missed.
const GAP: &[u8] = b"[dhow: lines are missing here: the log was rotated faster than it was read]\n";
/// A line longer than this is sent in parts; the runtime writes shorter ones.
const LINE_BYTES_MAX: usize = 256 * 1024;

/// What of a log is wanted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogOptions {
    pub(crate) follow: bool,
    pub(crate) previous: bool,
    pub(crate) timestamps: bool,
    pub(crate) tail_lines: Option<u64>,
    pub(crate) since: Option<Time>,
    pub(crate) limit_bytes: Option<u64>,
}

impl LogOptions {
    /// From the query of a request at `now`.
    pub(crate) fn parse(query: &str, now: Time) -> Result<Self, String> {
        let mut options = Self::default();
        for (key, value) in pairs(query) {
            let bad = || format!("invalid value `{value}` for `{key}`");
            let flag = || match value.as_str() {
                "" | "true" | "1" => Ok(true),
                "false" | "0" => Ok(false),
                _ => Err(bad()),
            };
            let number = || value.parse::<u64>().map_err(|_| bad());
            let positive = || match number()? {
                0 => Err(format!("{}: must be greater than 0", bad())),
                number => Ok(number),
            };
            match key.as_str() {
                "follow" => options.follow = flag()?,
                "previous" => options.previous = flag()?,
                "timestamps" => options.timestamps = flag()?,
                "tailLines" => options.tail_lines = Some(number()?),
                "limitBytes" => options.limit_bytes = Some(positive()?),
                "sinceSeconds" => options.since = Some(now - positive()?.saturating_mul(1000)),
                "sinceTime" => options.since = Some(Time::parse(&value).map_err(|_| bad())?),
                _ => {}
            }
        }
        Ok(options)
    }
}

/// The decoded pairs of a query.
pub(crate) fn pairs(query: &str) -> impl Iterator<Item = (String, String)> {
    query.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        (decode(key), decode(value))
    })
}

/// Undoes percent encoding; what is malformed stays as it is.
pub(crate) fn decode(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&byte, after)) = rest.split_first() {
        let hex = |b: u8| char::from(b).to_digit(16);
        match (byte, after) {
            (b'%', [a, b, after @ ..]) if hex(*a).is_some() && hex(*b).is_some() => {
                bytes.push((hex(*a).unwrap_or(0) * 16 + hex(*b).unwrap_or(0)) as u8);
                rest = after;
            }
            _ => {
                bytes.push(if byte == b'+' { b' ' } else { byte });
                rest = after;
            }
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Reads one log from where its options say.
pub(crate) struct LogReader {
    path: PathBuf,
    options: LogOptions,
    /// The file that is being read, if it exists yet.
    file: Option<File>,
    /// Those that come after it, the next one last. While there are any, it is complete.
    younger: Vec<Younger>,
    handover: Arc<Handover>,
    /// What was read and not yet ended by a newline.
    partial: Vec<u8>,
    /// Whether the next text begins a line of output.
    at_line_start: bool,
    /// Bytes that may yet be sent.
    left: u64,
    /// Lines of the files that may yet be read: who asks for the last ones of a log that grows does not want what came after.
    lines_left: u64,
}

/// A file that is read after others.
struct Younger {
    file: File,
    /// Whether files between it and the one before were removed unread.
    after_gap: bool,
}

/// The last lines of a log, and of those the last bytes.
pub(crate) async fn end_of(path: &Path, lines: u64, bytes_max: usize) -> io::Result<String> {
    let options = LogOptions { tail_lines: Some(lines), ..LogOptions::default() };
    let mut reader = LogReader::open(path, options)?;
    let mut text = Vec::new();
    while let Some((bytes, next)) = reader.next(|| false).await? {
        text.extend_from_slice(&bytes);
        text.drain(..text.len().saturating_sub(bytes_max));
        reader = next;
    }
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// What a reader found.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Data(Vec<u8>),
    AtEnd,
    Full,
}

impl LogReader {
    /// Opens a log so that a follower reads it to its end, even if the node removes it meanwhile.
    pub(crate) fn open_among(readers: &Readers, path: &Path, options: LogOptions) -> io::Result<Self> {
        let handover = if options.follow { readers.follow(path) } else { Arc::default() };
        Ok(Self { handover, ..Self::open(path, options)? })
    }

    /// A reader of the log at `path`; a file that is not there (yet) is an empty one.
    fn open(path: &Path, options: LogOptions) -> io::Result<Self> {
        let mut files = files_of(path)?;
        if let Some(lines) = options.tail_lines {
            let (first, offset) = tail(&mut files, lines)?;
            files.drain(..first);
            files.iter_mut().try_for_each(File::rewind)?;
            files.first_mut().map(|file| file.seek(SeekFrom::Start(offset))).transpose()?;
        }
        files.reverse();
        let file = files.pop();
        let younger = files.into_iter().map(|file| Younger { file, after_gap: false }).collect();
        let left = options.limit_bytes.unwrap_or(u64::MAX);
        let lines_left = options.tail_lines.filter(|_| !options.follow).unwrap_or(u64::MAX);
        Ok(Self {
            path: path.to_owned(),
            options,
            file,
            younger,
            handover: Arc::default(),
            partial: Vec::new(),
            at_line_start: true,
            left,
            lines_left,
        })
    }

    /// The next piece; `None` at the end. `running` says whether the container may still write.
    pub(crate) async fn next(mut self, running: impl Fn() -> bool) -> io::Result<Option<(Bytes, Self)>> {
        loop {
            // Asked before reading: what was written before the end is read after it.
            let may_grow = self.options.follow && running();
            let work = dhow_tasks::spawn_blocking(move || {
                let step = self.step();
                (step, self)
            });
            let (step, reader) = work.await.map_err(io::Error::other)?;
            self = reader;
            match step? {
                Step::Data(bytes) => return Ok(Some((Bytes::from(bytes), self))),
                Step::Full => return Ok(None),
                Step::AtEnd if may_grow => tokio::time::sleep(POLL_EVERY).await,
                Step::AtEnd => return Ok(None),
            }
        }
    }

    fn step(&mut self) -> io::Result<Step> {
        if self.left == 0 {
            return Ok(Step::Full);
        }
        let mut output = Vec::new();
        let mut chunk = vec![0; CHUNK_BYTES];
        while output.is_empty() {
            if self.lines_left == 0 {
                return Ok(Step::Full);
            }
            let read = self.read(&mut chunk)?;
            if read == 0 {
                return Ok(Step::AtEnd);
            }
            self.partial.extend_from_slice(&chunk[..read]);
            self.take_lines(&mut output);
        }
        let allowed = usize::try_from(self.left).unwrap_or(usize::MAX).min(output.len());
        output.truncate(allowed);
        self.left -= allowed as u64;
        Ok(Step::Data(output))
    }

    /// Reads on, into the next file at the end of one.
    fn read(&mut self, chunk: &mut [u8]) -> io::Result<usize> {
        loop {
            // Before the file is read: one that has a successor by then is complete.
            self.hold_younger()?;
            if let Some(file) = &mut self.file {
                let read = file.read(chunk)?;
                if read > 0 {
                    return Ok(read);
                }
            }
            let Some(Younger { file, after_gap }) = self.younger.pop() else { return Ok(0) };
            self.file = Some(file);
            if after_gap {
                chunk[..GAP.len()].copy_from_slice(GAP);
                return Ok(GAP.len());
            }
        }
    }

    /// Opens the files that have come after the youngest one that is known, before they are removed.
    fn hold_younger(&mut self) -> io::Result<()> {
        if !self.options.follow || self.younger.len() >= HELD_FILES_MAX {
            return Ok(());
        }
        let youngest = self.younger.first().map(|younger| &younger.file).or(self.file.as_ref());
        let youngest = youngest.map(identity).transpose()?;
        let newest = std::fs::metadata(&self.path).ok().map(|there| identity_of(&there));
        let listed = if newest.is_none() || newest == youngest { Vec::new() } else { files_of(&self.path)? };
        // Checked last: if there is no handover yet, no file was removed during the listing.
        let mut files = match self.handover.get() {
            Some(Ok(files)) => files.iter().map(File::try_clone).collect::<io::Result<_>>()?,
            Some(Err(err)) => return Err(err.kind().into()),
            None => listed,
        };
        let ids = files.iter().map(identity).collect::<io::Result<Vec<_>>>()?;
        let known = ids.iter().position(|id| Some(*id) == youngest);
        files.drain(..known.map_or(0, |at| at + 1));
        let gap = youngest.is_some() && known.is_none();
        let found = files.into_iter().enumerate().map(|(at, file)| Younger { file, after_gap: gap && at == 0 });
        let mut found: Vec<_> = found.collect();
        found.reverse();
        found.append(&mut self.younger);
        self.younger = found;
        Ok(())
    }

    fn take_lines(&mut self, output: &mut Vec<u8>) {
        let mut begin = 0;
        while self.lines_left > 0
            && let Some(length) = self.partial[begin..].iter().position(|b| *b == b'\n')
        {
            self.lines_left -= 1;
            let line = begin..begin + length;
            begin += length + 1;
            Self::put_line(&self.options, &mut self.at_line_start, &self.partial[line], output);
        }
        self.partial.drain(..begin);
        // Not ours: a foreign writer's line without an end must not fill the memory.
        if self.partial.len() > LINE_BYTES_MAX {
            output.append(&mut self.partial);
        }
    }

    fn put_line(options: &LogOptions, at_line_start: &mut bool, line: &[u8], output: &mut Vec<u8>) {
        let Some(line) = Part::parse(line) else {
            output.extend_from_slice(line);
            output.push(b'\n');
            return;
        };
        if options.since.is_some_and(|since| line.time().is_some_and(|time| time < since)) {
            return;
        }
        if options.timestamps && *at_line_start {
            output.extend_from_slice(line.stamp);
            output.push(b' ');
        }
        output.extend_from_slice(line.text);
        if line.full {
            output.push(b'\n');
        }
        *at_line_start = line.full;
    }
}

/// What a file is, whatever its name.
fn identity_of(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

fn identity(file: &File) -> io::Result<(u64, u64)> {
    Ok(identity_of(&file.metadata()?))
}

/// The existing files of a log, oldest first.
pub(crate) fn files_of(path: &Path) -> io::Result<Vec<File>> {
    let mut seen = None;
    loop {
        let files = look_for_files(path)?;
        let ids = files.iter().map(identity).collect::<io::Result<Vec<_>>>()?;
        // Else they may have been renamed meanwhile.
        if seen.as_ref() == Some(&ids) {
            return Ok(files);
        }
        seen = Some(ids);
    }
}

fn look_for_files(path: &Path) -> io::Result<Vec<File>> {
    let dir = path.parent().unwrap_or(path);
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let Some(entries) = if_found(std::fs::read_dir(dir))? else { return Ok(Vec::new()) };
    let number = |file: &str| file.strip_prefix(&*name)?.strip_prefix('.')?.parse::<u32>().ok();
    let mut numbers: Vec<_> = entries.flatten().filter_map(|entry| number(entry.file_name().to_str()?)).collect();
    numbers.sort_unstable_by_key(|&number| Reverse(number));
    let rotated = numbers.into_iter().map(|number| path.with_file_name(format!("{name}.{number}")));
    let files = rotated.chain([path.to_owned()]).map(|file| if_found(File::open(file)));
    files.filter_map(Result::transpose).collect()
}

/// Where the last `lines` lines begin: in which file, and at which byte of it.
fn tail(files: &mut [File], lines: u64) -> io::Result<(usize, u64)> {
    let mut missing = lines;
    for (index, file) in files.iter_mut().enumerate().rev() {
        let length = file.metadata()?.len();
        if missing == 0 {
            // Nothing of the youngest file is wanted, only what comes.
            return Ok((index, length));
        }
        if let Some(offset) = tail_of(file, length, &mut missing)? {
            return Ok((index, offset));
        }
    }
    Ok((0, 0))
}

/// Walks back over whole lines; `None` if the file has fewer than `missing`, which is counted down.
fn tail_of(file: &mut File, length: u64, missing: &mut u64) -> io::Result<Option<u64>> {
    let mut end = length;
    let mut chunk = vec![0; CHUNK_BYTES];
    while end > 0 {
        let begin = end.saturating_sub(CHUNK_BYTES as u64);
        let part = &mut chunk[..(end - begin) as usize];
        file.seek(SeekFrom::Start(begin))?;
        file.read_exact(part)?;
        for (at, byte) in part.iter().enumerate().rev() {
            let position = begin + at as u64;
            // The newline at the very end ends the last line and begins none.
            if *byte != b'\n' || position + 1 == length {
                continue;
            }
            *missing -= 1;
            if *missing == 0 {
                return Ok(Some(position + 1));
            }
        }
        end = begin;
    }
    if length > 0 {
        *missing -= 1;
        if *missing == 0 {
            return Ok(Some(0));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::fs;
    use std::sync::atomic::{AtomicU32, Ordering};

    fn line(second: u32, tag: &str, text: &str) -> String {
        format!("2026-01-02T15:04:{second:02}.000000000Z stdout {tag} {text}\n")
    }

    async fn read(mut reader: LogReader) -> String {
        let mut text = String::new();
        while let Some((bytes, next)) = reader.next(|| false).await.unwrap() {
            text.push_str(std::str::from_utf8(&bytes).unwrap());
            reader = next;
        }
        text
    }

    #[tokio::test]
    async fn a_log_is_read_as_asked() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        fs::write(dir.path().join("0.log.2"), line(1, "F", "a") + &line(2, "F", "b")).unwrap();
        fs::write(dir.path().join("0.log.1"), line(3, "F", "c")).unwrap();
        fs::write(&path, line(4, "P", "d") + &line(4, "F", "e") + &line(5, "F", "")).unwrap();
        let options = LogOptions::default;
        let since = Time::parse("2026-01-02T15:04:03Z").unwrap();
        for (options, expected) in [
            (options(), "a\nb\nc\nde\n\n"),
            (LogOptions { tail_lines: Some(1), ..options() }, "\n"),
            (LogOptions { tail_lines: Some(0), ..options() }, ""),
            (LogOptions { tail_lines: Some(4), ..options() }, "c\nde\n\n"),
            (LogOptions { tail_lines: Some(5), ..options() }, "b\nc\nde\n\n"),
            (LogOptions { tail_lines: Some(99), ..options() }, "a\nb\nc\nde\n\n"),
            (LogOptions { since: Some(since), ..options() }, "c\nde\n\n"),
            (LogOptions { limit_bytes: Some(3), ..options() }, "a\nb"),
            (
                LogOptions { timestamps: true, tail_lines: Some(3), ..options() },
                "2026-01-02T15:04:04.000000000Z de\n2026-01-02T15:04:05.000000000Z \n",
            ),
        ] {
            let reader = LogReader::open(&path, options.clone()).unwrap();
            assert_eq!(read(reader).await, expected, "{options:?}");
        }
        for none in ["none.log", "none/0.log"] {
            assert_eq!(read(LogReader::open(&dir.path().join(none), options()).unwrap()).await, "");
        }
    }

    /// As the runtime does it that keeps four files.
    fn rotate(path: &Path) {
        for n in (1..3).rev() {
            let from = path.with_file_name(format!("0.log.{n}"));
            if from.exists() {
                fs::rename(&from, path.with_file_name(format!("0.log.{}", n + 1))).unwrap();
            }
        }
        fs::rename(path, path.with_file_name("0.log.1")).unwrap();
    }

    #[tokio::test]
    async fn a_slow_follower_reads_all_that_it_found_and_then_what_is_left() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let write = |number: u32| fs::write(&path, line(number, "F", &number.to_string())).unwrap();
        let go_on = |number| {
            rotate(&path);
            write(number);
        };
        write(1);
        (2..=4).for_each(go_on);
        let reader = LogReader::open(&path, LogOptions { follow: true, ..LogOptions::default() }).unwrap();
        (5..=9).for_each(go_on);
        let gap = std::str::from_utf8(GAP).unwrap();
        assert_eq!(read(reader).await, format!("1\n2\n3\n4\n{gap}6\n7\n8\n9\n"));
    }

    /// The log turns as often between two reads as it has files, again and again.
    #[tokio::test]
    async fn a_follower_that_falls_behind_misses_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let write = |number: u32| fs::write(&path, line(1, "F", &number.to_string())).unwrap();
        write(1);
        let mut reader = LogReader::open(&path, LogOptions { follow: true, ..LogOptions::default() }).unwrap();
        let mut text = String::new();
        let mut last = 1;
        while let Some((bytes, next)) = reader.next(|| false).await.unwrap() {
            text.push_str(std::str::from_utf8(&bytes).unwrap());
            reader = next;
            if last < 13 {
                (last + 1..=last + 3).for_each(|number| {
                    rotate(&path);
                    write(number);
                });
                last += 3;
            }
        }
        assert_eq!(text, (1..=13).map(|number| format!("{number}\n")).collect::<String>());
    }

    #[tokio::test]
    async fn a_follower_reads_files_that_were_created_and_removed_between_two_polls() {
        for earlier in [None, Some("first")] {
            let dir = tempfile::tempdir().unwrap();
            let readers = Readers::default();
            let path = dir.path().join("shop_web_u1_c.0.log");
            earlier.iter().for_each(|text| fs::write(&path, line(1, "F", text)).unwrap());
            let options = LogOptions { follow: true, ..LogOptions::default() };
            let followers = [(); 2].map(|()| LogReader::open_among(&readers, &path, options.clone()).unwrap());
            earlier.iter().for_each(|_| fs::rename(&path, path.with_extension("log.1")).unwrap());
            fs::write(&path, line(2, "F", "last")).unwrap();
            let files = crate::logs::files::list(dir.path(), |_| true);
            readers.release(&files, || dir.close().unwrap());
            for follower in followers {
                assert!(read(follower).await.lines().eq(earlier.into_iter().chain(["last"])), "{earlier:?}");
            }
        }
    }

    #[tokio::test]
    async fn the_last_lines_are_those_that_were_there() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        fs::write(&path, line(1, "F", "a") + &line(2, "F", "b")).unwrap();
        let options = LogOptions { tail_lines: Some(1), ..LogOptions::default() };
        let reader = LogReader::open(&path, options).unwrap();
        let grown = fs::read_to_string(&path).unwrap() + &line(3, "F", "c");
        fs::write(&path, grown).unwrap();
        let (bytes, reader) = reader.next(|| false).await.unwrap().unwrap();
        assert_eq!(&bytes[..], b"b\n");
        assert!(reader.next(|| false).await.unwrap().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_sees_what_comes_also_across_rotations_until_the_end() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let asked = AtomicU32::new(0);
        // Each look is one moment in the container's life.
        let running = || {
            match asked.fetch_add(1, Ordering::Relaxed) {
                0 => {}
                1 => fs::write(&path, line(1, "F", "a")).unwrap(),
                2 => {
                    fs::write(&path, line(1, "F", "a") + &line(2, "F", "b")).unwrap();
                    rotate(&path);
                    fs::write(&path, line(3, "F", "c")).unwrap();
                    rotate(&path);
                    fs::write(&path, line(4, "F", "d")).unwrap();
                }
                3..=6 => {}
                _ => return false,
            }
            true
        };
        let options = LogOptions { follow: true, ..LogOptions::default() };
        let mut reader = LogReader::open(&path, options).unwrap();
        let text = Cell::new(String::new());
        while let Some((bytes, next)) = reader.next(running).await.unwrap() {
            text.set(text.take() + std::str::from_utf8(&bytes).unwrap());
            reader = next;
        }
        assert_eq!(text.take(), "a\nb\nc\nd\n");
    }

    #[test]
    fn options_come_from_the_query() {
        let now = Time::from_secs(1000);
        let found = LogOptions::parse("follow=true&tailLines=5&sinceSeconds=10&timestamps=false&limitBytes=7&x=y", now);
        let expected = LogOptions {
            follow: true,
            tail_lines: Some(5),
            since: Some(Time::from_secs(990)),
            limit_bytes: Some(7),
            ..LogOptions::default()
        };
        assert_eq!(found, Ok(expected));
        let at = LogOptions::parse("sinceTime=2026-01-02T15%3A04%3A05Z", now).unwrap().since;
        assert_eq!(at, Some(Time::parse("2026-01-02T15:04:05Z").unwrap()));
        for wrong in ["tailLines=-1", "limitBytes=0", "sinceSeconds=0"] {
            assert!(LogOptions::parse(wrong, now).is_err(), "{wrong}");
        }
        assert_eq!(decode("a%20b%zz%"), "a b%zz%");
    }
}
