//! Finds the boundaries of the HTTP/1 messages in one direction of a connection (RFC 9112, section 6).

/// Bytes that are kept of a line that spans several reads or writes. A longer one loses its middle, and is doubtful only
/// if it declares the length of a body.
const LINE_BYTES_MAX: usize = 48;
/// Those of them that come from the end of the line: a request's version, and the carriage return.
const TAIL_BYTES: usize = 10;
/// Maximum digits of a chunk's size.
const SIZE_DIGITS_MAX: usize = 16;

/// The bytes are not HTTP/1, or a server might frame them differently.
pub(super) struct Doubt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Body {
    Length(u64),
    Chunked,
    UntilClose,
}

pub(super) enum Part<'a> {
    /// The part of a start line received so far.
    Unfinished(&'a [u8]),
    /// A start line. An empty one begins no message.
    Start(&'a [u8]),
    /// The end of a head, and the body that it declares. The caller must call [`Framer::begin_body`].
    Head(Option<Body>),
    /// The end of a message.
    End,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Start,
    Fields(Option<Body>),
    /// With the bytes that remain.
    Content(u64),
    ChunkSize,
    Chunk(u64),
    ChunkEnd,
    Trailers,
}

#[derive(Debug, Default)]
pub(super) struct Framer {
    state: State,
    line: Line,
}

impl Framer {
    /// Consumes bytes up to the next part. Returns `None` if it needs more.
    pub(super) fn next<'a, 'b: 'a>(&'a mut self, bytes: &mut &'b [u8]) -> Result<Option<Part<'a>>, Doubt> {
        loop {
            self.state = match self.state {
                State::Content(0) => {
                    self.state = State::Start;
                    return Ok(Some(Part::End));
                }
                State::Chunk(0) => State::ChunkEnd,
                _ if bytes.is_empty() => return Ok(None),
                State::Content(left) => State::Content(skip(bytes, left)),
                State::Chunk(left) => State::Chunk(skip(bytes, left)),
                State::Start => {
                    let line = self.line.take(bytes);
                    if line.is_ok_and(|line| !line.is_empty()) {
                        self.state = State::Fields(None);
                    }
                    return Ok(Some(line.map_or_else(Part::Unfinished, Part::Start)));
                }
                state => match (state, self.line.take(bytes)) {
                    (_, Err(_)) => return Ok(None),
                    (State::Fields(body), Ok(b"")) => return Ok(Some(Part::Head(body))),
                    (State::Fields(body), Ok(line)) => match (body, declared_body(line)?) {
                        (Some(_), Some(_)) => return Err(Doubt),
                        (earlier, declared) => State::Fields(earlier.or(declared)),
                    },
                    (State::ChunkSize, Ok(line)) => match chunk_size(line).ok_or(Doubt)? {
                        0 => State::Trailers,
                        size => State::Chunk(size),
                    },
                    (State::ChunkEnd, Ok(b"")) => State::ChunkSize,
                    (State::Trailers, Ok(b"")) => State::Content(0),
                    (State::Trailers, Ok(_)) => State::Trailers,
                    _ => return Err(Doubt),
                },
            };
        }
    }

    pub(super) fn begin_body(&mut self, body: Body) {
        self.state = match body {
            Body::Length(length) => State::Content(length),
            Body::Chunked => State::ChunkSize,
            Body::UntilClose => State::Content(u64::MAX),
        };
    }

    pub(super) fn is_in_head(&self) -> bool {
        matches!(self.state, State::Fields(_))
    }

    pub(super) fn is_between_messages(&self) -> bool {
        self.state == State::Start
    }
}

/// The start and the end of an unfinished line.
#[derive(Debug)]
struct Line {
    kept: [u8; LINE_BYTES_MAX],
    len: usize,
}

impl Default for Line {
    fn default() -> Self {
        Self { kept: [0; LINE_BYTES_MAX], len: 0 }
    }
}

impl Line {
    /// Consumes a line, and returns it without its line ending. The error is what has come of an unfinished one.
    fn take<'a, 'b: 'a>(&'a mut self, bytes: &mut &'b [u8]) -> Result<&'a [u8], &'a [u8]> {
        let Some(end) = memchr::memchr(b'\n', bytes) else {
            self.keep(std::mem::take(bytes));
            return Err(&self.kept[..self.len]);
        };
        let mut line = &bytes[..end];
        *bytes = &bytes[end + 1..];
        if self.len > 0 {
            self.keep(line);
            line = &self.kept[..std::mem::take(&mut self.len)];
        }
        Ok(line.strip_suffix(b"\r").unwrap_or(line))
    }

    fn keep(&mut self, bytes: &[u8]) {
        let (fitting, rest) = bytes.split_at(bytes.len().min(LINE_BYTES_MAX - self.len));
        self.kept[self.len..][..fitting.len()].copy_from_slice(fitting);
        self.len += fitting.len();
        let tail = &mut self.kept[LINE_BYTES_MAX - TAIL_BYTES..];
        let count = rest.len().min(TAIL_BYTES);
        tail.copy_within(count.., 0);
        tail[TAIL_BYTES - count..].copy_from_slice(&rest[rest.len() - count..]);
    }
}

/// Consumes up to `count` bytes, and returns how many were missing.
fn skip(bytes: &mut &[u8], count: u64) -> u64 {
    let skipped = count.min(bytes.len() as u64);
    *bytes = &bytes[skipped as usize..];
    count - skipped
}

fn declared_body(line: &[u8]) -> Result<Option<Body>, Doubt> {
    let value = |name: &[u8]| {
        let (start, value) = line.split_at_checked(name.len())?;
        (start.ends_with(b":") && start.eq_ignore_ascii_case(name)).then(|| value.trim_ascii())
    };
    let body = match (value(b"content-length:"), value(b"transfer-encoding:")) {
        (Some(length), _) => number(length, 10).map(Body::Length),
        (_, Some(coding)) => coding.eq_ignore_ascii_case(b"chunked").then_some(Body::Chunked),
        // A folded line may continue one of those fields.
        _ if matches!(line, [b' ' | b'\t', ..]) => None,
        _ => return Ok(None),
    };
    body.filter(|_| line.len() < LINE_BYTES_MAX - 1).map(Some).ok_or(Doubt)
}

fn chunk_size(line: &[u8]) -> Option<u64> {
    let len = line.iter().take(SIZE_DIGITS_MAX).take_while(|byte| byte.is_ascii_hexdigit()).count();
    number(&line[..len], 16).filter(|_| matches!(line.get(len), None | Some(b';' | b' ')))
}

pub(super) fn number(digits: &[u8], radix: u32) -> Option<u64> {
    let add =
        |sum: u64, digit: &u8| sum.checked_mul(radix.into())?.checked_add(char::from(*digit).to_digit(radix)?.into());
    digits.iter().try_fold(0, add).filter(|_| !digits.is_empty())
}
