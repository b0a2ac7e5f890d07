//! Git's wildcards. They differ from those of the crate `glob` in escapes, classes and runs of `*`, and they match bytes.

/// Whether the case of ASCII letters matters, as Git's `core.ignoreCase` selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Case {
    Sensitive,
    Insensitive,
}

/// A pattern for a path, with one token for each of its segments.
#[derive(Debug)]
pub(super) struct Pattern(Vec<Token<Vec<Token<Bytes>>>>);

#[derive(Debug)]
enum Token<T> {
    /// Any number of items: `*` in a name, or `**` in a path.
    Star,
    One(T),
}

/// A set of bytes, as inclusive ranges.
#[derive(Debug)]
struct Bytes {
    ranges: Vec<[u8; 2]>,
    is_negated: bool,
}

impl Pattern {
    /// Returns `None` for an unfinished escape or bracket, and for an unknown class.
    pub(super) fn parse(mut rest: &[u8]) -> Option<Self> {
        let mut segments = Vec::new();
        let mut name = Vec::new();
        while let Some(byte) = rest.split_off_first() {
            match byte {
                b'/' => segments.push(segment(std::mem::take(&mut name))),
                b'*' => name.push(Token::Star),
                b'?' => name.push(Token::One(Bytes { ranges: Vec::new(), is_negated: true })),
                b'[' => name.push(Token::One(Bytes::parse(&mut rest)?)),
                b'\\' if rest.starts_with(b"/") => {}
                _ => name.push(Token::One(Bytes { ranges: vec![[unescape(*byte, &mut rest)?; 2]], is_negated: false })),
            }
        }
        segments.push(segment(name));
        // `a/**` matches what is in `a`, but not `a` itself.
        if matches!(segments.last(), Some(Token::Star)) {
            segments.push(Token::One(vec![Token::Star]));
        }
        Some(Self(segments))
    }

    pub(super) fn matches(&self, path: &[u8], case: Case) -> bool {
        let names: Vec<&[u8]> = path.split(|byte| *byte == b'/').collect();
        matches_all(&self.0, &names, |tokens, name| matches_all(tokens, name, |set, byte| set.contains(*byte, case)))
    }
}

fn segment(name: Vec<Token<Bytes>>) -> Token<Vec<Token<Bytes>>> {
    if name.len() > 1 && name.iter().all(|token| matches!(token, Token::Star)) { Token::Star } else { Token::One(name) }
}

fn unescape(byte: u8, rest: &mut &[u8]) -> Option<u8> {
    if byte == b'\\' { rest.split_off_first().copied() } else { Some(byte) }
}

/// Goes back only to the last star, so the time is at most the product of the two lengths.
fn matches_all<T, I>(mut tokens: &[Token<T>], mut items: &[I], matches: impl Fn(&T, &I) -> bool) -> bool {
    let mut retry = None;
    loop {
        match (tokens, items) {
            ([], []) => return true,
            ([Token::Star, later @ ..], _) => {
                tokens = later;
                retry = Some((tokens, items));
            }
            ([Token::One(one), later @ ..], [item, others @ ..]) if matches(one, item) => {
                tokens = later;
                items = others;
            }
            _ => {
                let Some((after_star, [_, others @ ..])) = retry else { return false };
                tokens = after_star;
                items = others;
                retry = Some((tokens, items));
            }
        }
    }
}

impl Bytes {
    /// Parses what follows a `[`.
    fn parse(rest: &mut &[u8]) -> Option<Self> {
        let is_negated = matches!(rest, [b'!' | b'^', ..]);
        *rest = &rest[usize::from(is_negated)..];
        let mut ranges = Vec::new();
        loop {
            match (*rest.split_off_first()?, *rest) {
                (b']', _) if !ranges.is_empty() => return Some(Self { ranges, is_negated }),
                // As in Git, it is a class only if a colon precedes the next `]`.
                (b'[', [b':', class @ ..])
                    if let Some(name) = class.split(|byte| *byte == b']').next()?.strip_suffix(b":") =>
                {
                    ranges.extend(class_ranges(name)?.as_chunks::<2>().0);
                    *rest = class.get(name.len() + 2..)?;
                }
                (byte, _) => {
                    let first = unescape(byte, rest)?;
                    ranges.push([first; 2]);
                    if let [b'-', last, later @ ..] = *rest
                        && *last != b']'
                    {
                        *rest = later;
                        ranges.push([first, unescape(*last, rest)?]);
                    }
                }
            }
        }
    }

    fn contains(&self, byte: u8, case: Case) -> bool {
        let has = |byte: u8| self.ranges.iter().any(|[first, last]| (*first..=*last).contains(&byte));
        let has_other_case = || has(byte.to_ascii_lowercase()) || has(byte.to_ascii_uppercase());
        (has(byte) || (case == Case::Insensitive && has_other_case())) != self.is_negated
    }
}

/// Returns the first and the last byte of each range of a POSIX class.
fn class_ranges(name: &[u8]) -> Option<&'static [u8]> {
    Some(match name {
        b"alnum" => b"09AZaz",
        b"alpha" => b"AZaz",
        b"blank" => b"\t\t  ",
        b"cntrl" => b"\0\x1f\x7f\x7f",
        b"digit" => b"09",
        b"graph" => b"!~",
        b"lower" => b"az",
        b"print" => b" ~",
        b"punct" => b"!/:@[`{~",
        b"space" => b"\t\r  ",
        b"upper" => b"AZ",
        b"xdigit" => b"09AFaf",
        _ => return None,
    })
}
