//! Parses log files. Each line of a file is `<time> <stream> <F|P> <text>`, and `P` marks a part that continues.

use std::borrow::Cow;

use dhow_types::Time;

/// Maximum length of a record's text. The rest of a longer line becomes further records.
const TEXT_BYTES_MAX: usize = 64 << 10;
/// The length of `2026-01-02T15:04:05.123456789Z`.
pub const STAMP_BYTES: usize = 30;
/// The end of the year 9999, after which timestamps would not sort as text.
const TIME_MAX: Time = Time::from_secs(253_402_300_799);

/// One line of a log file.
#[derive(Clone, Copy, Debug)]
pub struct Part<'a> {
    /// The time in RFC 3339.
    pub stamp: &'a [u8],
    /// `stdout` or `stderr`.
    pub stream: &'static str,
    /// True if this part ends a line of output.
    pub full: bool,
    /// The output, without a line break.
    pub text: &'a [u8],
}

impl<'a> Part<'a> {
    /// Parses a line without its line break.
    pub fn parse(line: &'a [u8]) -> Option<Self> {
        let mut fields = line.splitn(4, |byte| *byte == b' ');
        let stamp = fields.next()?;
        let stream = fields.next()?;
        let tag = fields.next()?;
        let stream = ["stdout", "stderr"].into_iter().find(|known| known.as_bytes() == stream)?;
        let text = fields.next().unwrap_or_default();
        matches!(tag, b"F" | b"P").then_some(Self { stamp, stream, full: tag == b"F", text })
    }

    /// Returns the time, to the millisecond.
    pub fn time(&self) -> Option<Time> {
        Time::parse(std::str::from_utf8(self.stamp).ok()?).ok()
    }
}

/// One line of a program's output, joined from its parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The position of its first part in the parsed bytes.
    pub offset: usize,
    /// The position after its last part.
    pub end: usize,
    /// The time of its first part, in the form of [`stamp`].
    pub stamp: &'a str,
    /// `stdout` or `stderr`.
    pub stream: &'static str,
    /// True if its last part ends the line.
    pub full: bool,
    /// The output, without a line break.
    pub text: Cow<'a, [u8]>,
}

/// Parses the complete lines in a piece of a log file. Skips malformed ones, which a power cut can leave.
pub fn records(bytes: &[u8]) -> Vec<Record<'_>> {
    let mut records = Vec::<Record<'_>>::new();
    let mut end = 0;
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        let offset = end;
        end += line.len();
        let Some(Part { stamp, stream, full, text }) = line.strip_suffix(b"\n").and_then(Part::parse) else { continue };
        let Some(stamp) = std::str::from_utf8(stamp).ok().filter(|stamp| stamp.len() == STAMP_BYTES) else { continue };
        match records.last_mut() {
            Some(open) if !open.full && open.stream == stream && open.text.len() + text.len() <= TEXT_BYTES_MAX => {
                open.text.to_mut().extend_from_slice(text);
                (open.full, open.end) = (full, end);
            }
            _ => records.push(Record { offset, end, stamp, stream, full, text: Cow::Borrowed(text) }),
        }
    }
    records
}

/// Returns the first position in a piece from the middle of a file at which a record is known to start. If the piece has
/// no such position, it returns the start of the first complete line, or the piece's length.
pub fn first_boundary(bytes: &[u8]) -> usize {
    let first = bytes.iter().position(|byte| *byte == b'\n').map_or(bytes.len(), |at| at + 1);
    let mut end = first;
    for line in bytes[first..].split_inclusive(|byte| *byte == b'\n') {
        end += line.len();
        if end < bytes.len() && Part::parse(line).is_some_and(|part| part.full) {
            return end;
        }
    }
    first
}

/// Formats a time as log files do. These timestamps sort as text.
pub fn stamp(time: Time) -> String {
    time.clamp(Time::from_ms(0), TIME_MAX).to_rfc3339_micro().replace('Z', "000Z")
}

/// Converts a [`stamp`] to nanoseconds since 1970.
pub(crate) fn unix_ns(stamp: &str) -> Option<u64> {
    let ms = u64::try_from(Time::parse(stamp).ok()?.as_ms()).ok()?;
    ms.checked_mul(1_000_000)?.checked_add(stamp.get(23..29)?.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: &str = "2026-01-02T15:04:05.123456789Z";

    fn file(lines: &[&str]) -> String {
        lines.iter().map(|line| format!("{AT} {line}\n")).collect()
    }

    #[test]
    fn parts_are_joined_and_malformed_lines_skipped() {
        let long = format!("stdout P {}", "x".repeat(TEXT_BYTES_MAX));
        for (text, expected) in [
            (file(&["stdout F a", "stdout F "]), &[("stdout", 1), ("stdout", 0)][..]),
            (file(&["stdout P a", "stdout P b", "stdout F c", "stdout P d"]), &[("stdout", 3), ("stdout", 1)]),
            (file(&["stdout P a", "stderr F bc"]), &[("stdout", 1), ("stderr", 2)]),
            (file(&[&long, "stdout F y"]), &[("stdout", TEXT_BYTES_MAX), ("stdout", 1)]),
            (format!("\0\0\nnow stdout F a\n{}{AT} stdout F cut", file(&["stdin F a"])), &[]),
        ] {
            let found: Vec<_> = records(text.as_bytes()).iter().map(|one| (one.stream, one.text.len())).collect();
            assert_eq!(found, expected, "{text:.200}");
        }
    }

    #[test]
    fn a_piece_is_entered_after_a_finished_line() {
        let text = file(&["stdout P a", "stdout P b", "stdout F c", "stdout F d"]);
        let piece = &text.as_bytes()[5..];
        assert_eq!(piece[first_boundary(piece)..], *file(&["stdout F d"]).as_bytes());
        assert_eq!((first_boundary(b"abc"), first_boundary(b"a\nbc\n")), (3, 2));
    }

    #[test]
    fn timestamps_have_one_form() {
        assert_eq!(stamp(Time::parse(AT).unwrap()), "2026-01-02T15:04:05.123000000Z");
        assert_eq!([i64::MIN, i64::MAX].map(|ms| stamp(Time::from_ms(ms)).len()), [STAMP_BYTES; 2]);
        assert_eq!(unix_ns(AT), Some(1_767_366_245_123_456_789));
    }
}
