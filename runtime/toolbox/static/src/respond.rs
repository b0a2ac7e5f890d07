//! Chooses the representation of a file, and sends responses.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Write};
use std::ops::{Range, RangeInclusive};

use flate2::Compression;
use flate2::write::GzEncoder;
use wasip2::http::types::{Fields, IncomingRequest, Method, OutgoingBody, OutgoingResponse, ResponseOutparam};
use wasip2::io::streams::OutputStream;

use crate::site::{Entry, File, Site};
use crate::{content_type, headers};

/// Content codings in order of preference, with the suffixes of precompressed files.
const PRECOMPRESSED: [(&str, &str); 3] = [("br", "br"), ("zstd", "zst"), ("gzip", "gz")];
/// The sizes of files that are compressed for each request. Smaller ones gain nothing, and larger ones cost too much.
const GZIP_BYTES: RangeInclusive<u64> = 256..=8 << 20;
/// Maximum size of a file whose ETag is a hash of its content, and so is the same on every node. A larger file's ETag
/// is a hash of its size and times.
const HASHED_BYTES_MAX: u64 = 1 << 20;
const CHUNK_BYTES: u64 = 64 << 10;

pub(crate) struct Request {
    pub(crate) target: String,
    is_head: bool,
    headers: Vec<(String, Vec<u8>)>,
}

impl Request {
    pub(crate) fn new(incoming: &IncomingRequest) -> Self {
        Self {
            target: incoming.path_with_query().unwrap_or_else(|| "/".to_owned()),
            is_head: matches!(incoming.method(), Method::Head),
            headers: incoming.headers().entries(),
        }
    }

    /// All values of a header, joined with commas.
    pub(crate) fn header(&self, name: &str) -> String {
        let values = self.headers.iter().filter(|(known, _)| known.eq_ignore_ascii_case(name));
        values.map(|(_, value)| String::from_utf8_lossy(value)).collect::<Vec<_>>().join(",")
    }
}

pub(crate) struct Response {
    status: u16,
    headers: Vec<(String, Vec<u8>)>,
    body: Body,
}

enum Body {
    None,
    Text(&'static str),
    File(File, Range<u64>),
    Gzip(File),
}

/// The response with a file. Conditions and ranges apply only if `status` is 200.
pub(crate) fn file(
    site: &Site,
    request: &Request,
    status: u16,
    path: &str,
    mut file: File,
) -> Result<Response, String> {
    let (content_type, is_compressible) = content_type::of(path);
    let range = if status == 200 { request.header("range") } else { String::new() };
    // Ranges are always of the uncompressed file.
    let accepted = if range.is_empty() { request.header("accept-encoding") } else { String::new() };
    let mut coding = None;
    for (name, suffix) in PRECOMPRESSED.into_iter().filter(|(name, _)| headers::accepts(&accepted, name)) {
        if let Entry::File(compressed) = site.find(&format!("{path}.{suffix}"))? {
            (file, coding) = (compressed, Some(name));
            break;
        }
    }
    let size = file.stat.size;
    let compresses =
        coding.is_none() && is_compressible && GZIP_BYTES.contains(&size) && headers::accepts(&accepted, "gzip");
    let mut response = Response { status, headers: Vec::new(), body: Body::None }.with("vary", "accept-encoding");
    let mut part = None;
    if status == 200 {
        let hash = fingerprint(&file).map_err(|error| format!("reading {path:?} failed: {error}"))?;
        let tag = format!("\"{hash:016x}{}\"", if compresses { "-gzip" } else { "" });
        // Pages name the current versions of the other files, so they are always revalidated.
        let cache_control = if content_type.starts_with("text/html") { "no-cache" } else { &site.cache_control };
        response = response.with("etag", &*tag).with("cache-control", cache_control).with("accept-ranges", "bytes");
        if headers::matches_tag(&request.header("if-none-match"), &tag) {
            return Ok(Response { status: 304, ..response });
        }
        let condition = request.header("if-range");
        part = headers::range(&range, size).filter(|_| condition.is_empty() || condition == tag);
    }
    response = response.with("content-type", content_type).with("x-content-type-options", "nosniff");
    if let Some(coding) = coding.or(compresses.then_some("gzip")) {
        response = response.with("content-encoding", coding);
    }
    Ok(match part {
        Some(part) if part.is_empty() => {
            Response::plain(416, "Range Not Satisfiable").with("content-range", format!("bytes */{size}"))
        }
        Some(part) => {
            let response = response.with("content-range", format!("bytes {}-{}/{size}", part.start, part.end - 1));
            Response { status: 206, body: Body::File(file, part), ..response }
        }
        None if compresses => Response { body: Body::Gzip(file), ..response },
        None => Response { body: Body::File(file, 0..size), ..response },
    })
}

fn fingerprint(file: &File) -> io::Result<u64> {
    let (mut hasher, stat) = (DefaultHasher::new(), &file.stat);
    if stat.size <= HASHED_BYTES_MAX {
        read(file, 0..stat.size, |chunk| {
            hasher.write(chunk);
            Ok(())
        })?;
    } else {
        // The files of images have a fixed modification time, so that alone would miss changes.
        let times = [stat.data_modification_timestamp, stat.status_change_timestamp];
        (stat.size, times.map(|time| time.map(|time| (time.seconds, time.nanoseconds)))).hash(&mut hasher);
    }
    Ok(hasher.finish())
}

fn read(file: &File, mut range: Range<u64>, mut take: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    while !range.is_empty() {
        let length = CHUNK_BYTES.min(range.end - range.start);
        let (chunk, _) = file.descriptor.read(length, range.start).map_err(|code| io::Error::other(code.name()))?;
        if chunk.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        range.start += chunk.len() as u64;
        take(&chunk)?;
    }
    Ok(())
}

impl Response {
    pub(crate) fn plain(status: u16, text: &'static str) -> Self {
        Self { status, headers: Vec::new(), body: Body::Text(text) }.with("content-type", "text/plain; charset=utf-8")
    }

    pub(crate) fn with(mut self, name: &str, value: impl Into<Vec<u8>>) -> Self {
        self.headers.push((name.to_owned(), value.into()));
        self
    }

    pub(crate) fn send(self, request: &Request, out: ResponseOutparam) {
        let length = match &self.body {
            Body::Text(text) => Some(text.len() as u64),
            Body::File(_, range) => Some(range.end - range.start),
            Body::None | Body::Gzip(_) => None,
        };
        let Self { status, headers, body } = match length {
            Some(length) => self.with("content-length", length.to_string()),
            None => self,
        };
        let response = OutgoingResponse::new(Fields::from_list(&headers).expect("the headers are valid"));
        response.set_status_code(status).expect("the status is valid");
        // A body that is taken has to reach its declared length.
        if request.is_head || matches!(body, Body::None) {
            return ResponseOutparam::set(out, Ok(response));
        }
        let outgoing = response.body().expect("the body is taken once");
        ResponseOutparam::set(out, Ok(response));
        let mut sink = Sink(outgoing.write().expect("the stream is taken once"));
        let written = match body {
            Body::None => Ok(()),
            Body::Text(text) => sink.write_all(text.as_bytes()),
            Body::File(file, range) => read(&file, range, |chunk| sink.write_all(chunk)),
            Body::Gzip(file) => {
                let mut encoder = GzEncoder::new(&mut sink, Compression::new(3));
                read(&file, 0..file.stat.size, |chunk| encoder.write_all(chunk)).and_then(|()| encoder.try_finish())
            }
        };
        drop(sink);
        // A body that is dropped without `finish` aborts the response, so the client sees that it is incomplete.
        match written {
            Ok(()) => drop(OutgoingBody::finish(outgoing, None)),
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
            Err(error) => eprintln!("error: sending a file failed: {error}"),
        }
    }
}

/// A response body. A client that has left shows as a broken pipe.
struct Sink(OutputStream);

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        loop {
            let room = self.0.check_write().map_err(|_| io::ErrorKind::BrokenPipe)?;
            if room > 0 {
                let count = room.min(bytes.len() as u64) as usize;
                self.0.write(&bytes[..count]).map_err(|_| io::ErrorKind::BrokenPipe)?;
                return Ok(count);
            }
            self.0.subscribe().block();
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
