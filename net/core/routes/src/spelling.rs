//! Takes parts out of a request's path. Rules match its normalized form, and the parts keep the client's escapes.

use crate::Path;
use crate::table::plain;
use std::borrow::Cow;
use std::ops::Range;

/// One decoded byte, and its spelling in the request.
type Unit<'a> = (u8, &'a [u8]);

/// A path whose dot segments are resolved.
struct Spelling {
    written: Vec<u8>,
    /// The position in `written` of each byte of the normalized path, and of its end.
    offsets: Vec<usize>,
}

/// Returns the capture groups of a rule for a path.
pub(crate) fn groups<'a>(rule: &Path, path: &'a str) -> Vec<Cow<'a, str>> {
    let Path::Pattern { pattern, .. } = rule else { return Vec::new() };
    let normal = plain(path);
    let Some(found) = pattern.captures(&normal) else { return Vec::new() };
    let spelling = matches!(normal, Cow::Owned(_)).then(|| Spelling::of(path));
    let part = |range: Range<usize>| match &spelling {
        Some(spelling) => spelling.part(range).into(),
        None => path[range].into(),
    };
    found.iter().map(|group| group.map_or(Cow::Borrowed(""), |group| part(group.range()))).collect()
}

/// Returns the part of a path after what a rule matches.
pub(crate) fn behind<'a>(rule: &Path, path: &'a str) -> Cow<'a, str> {
    let normal = plain(path);
    let start = match rule {
        Path::Prefix(prefix) => Some(plain(prefix).trim_end_matches('/').len()),
        Path::Exact(_) => None,
        Path::Pattern { pattern, .. } => pattern.captures(&normal).and_then(|found| Some(found.get(0)?.end())),
    };
    match (start, &normal) {
        (None, _) => "".into(),
        (Some(start), Cow::Borrowed(_)) => path.get(start..).unwrap_or("").into(),
        (Some(start), Cow::Owned(normal)) => Spelling::of(path).part(start..normal.len()).into(),
    }
}

impl Spelling {
    fn of(path: &str) -> Self {
        let units = units(path.as_bytes());
        // Each segment with the run of slashes before it.
        let mut segments: Vec<(&[Unit<'_>], &[Unit<'_>])> = Vec::new();
        let mut rest = &units[..];
        while !rest.is_empty() {
            let (slashes, after) = rest.split_at(rest.iter().take_while(|unit| unit.0 == b'/').count());
            let name;
            (name, rest) = after.split_at(after.iter().take_while(|unit| unit.0 != b'/').count());
            let is_dots = matches!(name, [(b'.', _)] | [(b'.', _), (b'.', _)]);
            if is_dots && name.len() == 2 {
                segments.pop();
            }
            if !is_dots || rest.is_empty() {
                segments.push((slashes, if is_dots { &[] } else { name }));
            }
        }
        let mut spelling = Self { written: Vec::new(), offsets: Vec::new() };
        for (slashes, name) in segments {
            spelling.push(slashes, 1);
            let bytes: Vec<u8> = name.iter().map(|unit| unit.0).collect();
            let mut at = 0;
            for chunk in bytes.utf8_chunks() {
                let valid = chunk.valid().len();
                let invalid = chunk.invalid().len();
                name[at..at + valid].chunks(1).for_each(|unit| spelling.push(unit, 1));
                if invalid > 0 {
                    spelling.push(&name[at + valid..][..invalid], char::REPLACEMENT_CHARACTER.len_utf8());
                }
                at += valid + invalid;
            }
        }
        spelling.offsets.push(spelling.written.len());
        spelling
    }

    /// Appends units that take `width` bytes in the normalized path.
    fn push(&mut self, units: &[Unit<'_>], width: usize) {
        self.offsets.extend(std::iter::repeat_n(self.written.len(), width));
        self.written.extend(units.iter().flat_map(|unit| unit.1));
    }

    fn part(&self, range: Range<usize>) -> String {
        let offset = |at: usize| self.offsets.get(at).copied().unwrap_or(self.written.len());
        String::from_utf8_lossy(self.written.get(offset(range.start)..offset(range.end)).unwrap_or(b"")).into_owned()
    }
}

fn units(mut path: &[u8]) -> Vec<Unit<'_>> {
    let mut units = Vec::with_capacity(path.len());
    while let Some(first) = path.first() {
        let digit = |at: usize| char::from(*path.get(at)?).to_digit(16);
        let escape = digit(1).zip(digit(2)).filter(|_| *first == b'%');
        let (byte, length) = escape.map_or((*first, 1), |(high, low)| ((high * 16 + low) as u8, 3));
        units.push((byte, &path[..length]));
        path = &path[length..];
    }
    units
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_agree_with_the_normalized_path() {
        let parts = ["/", "a", ".", "%2e", "%2F", "%", "%ff", "%C3%A9", "é"];
        for mut number in 0..parts.len().pow(5) {
            let mut path = "/".to_owned();
            while number > 0 {
                path.push_str(parts[number % parts.len()]);
                number /= parts.len();
            }
            let normal = plain(&path);
            let spelling = Spelling::of(&path);
            assert_eq!(spelling.offsets.len(), normal.len() + 1, "{path}");
            assert_eq!(plain(&spelling.part(0..normal.len())), normal, "{path}");
        }
    }
}
