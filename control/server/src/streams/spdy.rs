//! The subset of SPDY/3.1 that `kubectl port-forward` and `kubectl exec` use: streams with headers and data.
//!
//! A forwarded connection is two streams with the same `requestid`: `error` carries the reason for a failure, and
//! `data` carries the bytes. Framing is in [`HeaderCodec`] and [`ReceivedFrame`]; [`serve`] connects it to sockets.
//! There is no flow control: the clients do not implement it either, and a slow Pod applies backpressure by not
//! reading.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};
use futures_util::FutureExt;
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

/// The maximum length of a frame. Clients write 32 KiB at a time, and a whole frame is buffered in memory.
const FRAME_BYTES_MAX: usize = 1 << 20;
/// The headers of one stream, unpacked.
const HEADER_BYTES_MAX: usize = 64 << 10;
/// Streams of one session: a browser behind a forwarded port opens dozens of connections, two streams each.
const STREAMS_MAX: usize = 2048;
/// Maximum time for a Pod to take the remaining data of a port-forward whose client has disconnected.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(5);
/// Frames that wait to be written: then pods are read no further.
const FRAMES_QUEUE_MAX: usize = 32;
/// Pieces that wait to be written to one pod: then the session is read no further.
const PIECES_QUEUE_MAX: usize = 32;
/// How much is read from a pod at once.
const READ_BYTES: usize = 32 << 10;

const SYN_STREAM: u16 = 1;
const SYN_REPLY: u16 = 2;
const RST_STREAM: u16 = 3;
const PING: u16 = 6;
const GOAWAY: u16 = 7;
const FLAG_FIN: u8 = 1;

const REFUSED_STREAM: u32 = 3;
const CANCEL: u32 = 5;

/// The header names of the dictionary, each preceded by its length.
const DICTIONARY_WORDS: [&str; 65] = [
    "options",
    "head",
    "post",
    "put",
    "delete",
    "trace",
    "accept",
    "accept-charset",
    "accept-encoding",
    "accept-language",
    "accept-ranges",
    "age",
    "allow",
    "authorization",
    "cache-control",
    "connection",
    "content-base",
    "content-encoding",
    "content-language",
    "content-length",
    "content-location",
    "content-md5",
    "content-range",
    "content-type",
    "date",
    "etag",
    "expect",
    "expires",
    "from",
    "host",
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-range",
    "if-unmodified-since",
    "last-modified",
    "location",
    "max-forwards",
    "pragma",
    "proxy-authenticate",
    "proxy-authorization",
    "range",
    "referer",
    "retry-after",
    "server",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "user-agent",
    "vary",
    "via",
    "warning",
    "www-authenticate",
    "method",
    "get",
    "status",
    "200 OK",
    "version",
    "HTTP/1.1",
    "url",
    "public",
    "set-cookie",
    "keep-alive",
    "origin",
];

/// What follows them, without lengths.
const DICTIONARY_TAIL: &str = "100101201202205206300302303304305306307402405406407408409410411412413414415416417502504\
    505203 Non-Authoritative Information204 No Content301 Moved Permanently400 Bad Request401 Unauthorized403 \
    Forbidden404 Not Found500 Internal Server Error501 Not Implemented503 Service UnavailableJan Feb Mar Apr May Jun \
    Jul Aug Sept Oct Nov Dec 00:00:00 Mon, Tue, Wed, Thu, Fri, Sat, Sun, GMTchunked,text/html,image/png,image/jpg,\
    image/gif,application/xml,application/xhtml+xml,text/plain,text/javascript,publicprivatemax-age=gzip,deflate,\
    sdchcharset=utf-8charset=iso-8859-1,utf-,*,enq=0.";

/// The dictionary that both ends start their header compression with; a constant of the protocol.
fn dictionary() -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1423);
    for word in DICTIONARY_WORDS {
        bytes.put_u32(u32::try_from(word.len()).unwrap_or(0));
        bytes.put_slice(word.as_bytes());
    }
    bytes.put_slice(DICTIONARY_TAIL.as_bytes());
    bytes
}

fn broken(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// The header compression of one direction; its state lasts as long as the session.
pub(crate) struct HeaderCodec {
    inflate: Decompress,
    deflate: Compress,
    dictionary: Vec<u8>,
}

impl HeaderCodec {
    pub(crate) fn new() -> io::Result<HeaderCodec> {
        let dictionary = dictionary();
        let mut deflate = Compress::new(Compression::fast(), true);
        deflate.set_dictionary(&dictionary).map_err(|_| broken("setting the compression dictionary failed"))?;
        Ok(HeaderCodec { inflate: Decompress::new(true), deflate, dictionary })
    }

    /// Unpacks a block into pairs; names are lower case.
    pub(crate) fn read(&mut self, mut block: &[u8]) -> io::Result<Vec<(String, String)>> {
        let mut plain = Vec::with_capacity(1024);
        while !block.is_empty() {
            if plain.len() >= HEADER_BYTES_MAX {
                return Err(broken("headers are too long"));
            }
            plain.reserve(1024);
            let before = (self.inflate.total_in(), plain.len());
            let result = self.inflate.decompress_vec(block, &mut plain, FlushDecompress::Sync);
            let taken = usize::try_from(self.inflate.total_in() - before.0).unwrap_or(0);
            block = block.get(taken..).unwrap_or_default();
            match result {
                Ok(Status::Ok | Status::BufError) if taken > 0 || plain.len() > before.1 => {}
                Ok(_) => break,
                Err(error) if error.needs_dictionary().is_some() => {
                    self.inflate
                        .set_dictionary(&self.dictionary)
                        .map_err(|_| broken("unexpected compression dictionary"))?;
                }
                Err(_) => return Err(broken("decompressing headers failed")),
            }
        }
        read_pairs(&plain)
    }

    /// Packs pairs into a block.
    pub(crate) fn write(&mut self, pairs: &[(&str, &str)]) -> io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        plain.put_u32(u32::try_from(pairs.len()).unwrap_or(0));
        for text in pairs.iter().flat_map(|(name, value)| [name, value]) {
            plain.put_u32(u32::try_from(text.len()).unwrap_or(0));
            plain.put_slice(text.as_bytes());
        }
        let mut block = Vec::with_capacity(plain.len() + 64);
        let mut rest = plain.as_slice();
        loop {
            block.reserve(256);
            let before = self.deflate.total_in();
            let result = self.deflate.compress_vec(rest, &mut block, FlushCompress::Sync);
            result.map_err(|_| broken("compressing headers failed"))?;
            let taken = usize::try_from(self.deflate.total_in() - before).unwrap_or(0);
            rest = rest.get(taken..).unwrap_or_default();
            if rest.is_empty() && block.len() < block.capacity() {
                return Ok(block);
            }
        }
    }
}

fn read_pairs(plain: &[u8]) -> io::Result<Vec<(String, String)>> {
    let early = || broken("headers are truncated");
    let mut rest = plain;
    let count = rest.try_get_u32().map_err(|_| early())?;
    let mut text = || {
        let len = rest.try_get_u32().ok().and_then(|len| usize::try_from(len).ok()).ok_or_else(early)?;
        let (text, after) = rest.split_at_checked(len).ok_or_else(early)?;
        rest = after;
        Ok::<_, io::Error>(String::from_utf8_lossy(text).into_owned())
    };
    let mut pairs = Vec::new();
    for _ in 0..count {
        let name = text()?.to_ascii_lowercase();
        pairs.push((name, text()?));
    }
    Ok(pairs)
}

/// A frame that matters here.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReceivedFrame {
    Open {
        id: u32,
        headers: Vec<(String, String)>,
        fin: bool,
    },
    Data {
        id: u32,
        bytes: Bytes,
        fin: bool,
    },
    Reset {
        id: u32,
    },
    Ping {
        id: u32,
    },
    GoAway,
    /// A frame that asks for nothing: settings, windows, replies.
    Other,
}

/// Reads one frame; `None` at the end of the session.
pub(crate) async fn read_frame(
    io: &mut (impl AsyncRead + Unpin),
    headers: &mut HeaderCodec,
) -> io::Result<Option<ReceivedFrame>> {
    let mut head = [0u8; 8];
    match io.read_exact(&mut head).await {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    }
    let first = u32::from_be_bytes([head[0], head[1], head[2], head[3]]);
    let flags = head[4];
    let len = usize::from(head[5]) << 16 | usize::from(head[6]) << 8 | usize::from(head[7]);
    if len > FRAME_BYTES_MAX {
        return Err(broken("a frame is too long"));
    }
    let mut payload = BytesMut::zeroed(len);
    io.read_exact(&mut payload).await?;
    let fin = flags & FLAG_FIN != 0;
    if first & 0x8000_0000 == 0 {
        return Ok(Some(ReceivedFrame::Data { id: first, bytes: payload.freeze(), fin }));
    }
    let ty = u16::try_from(first & 0xffff).unwrap_or(0);
    read_control(ty, fin, &payload, headers).map(Some)
}

fn read_control(ty: u16, fin: bool, payload: &[u8], headers: &mut HeaderCodec) -> io::Result<ReceivedFrame> {
    let id = |payload: &[u8]| {
        let mut payload = payload;
        payload.try_get_u32().map(|id| id & 0x7fff_ffff).map_err(|_| broken("a frame is truncated"))
    };
    Ok(match ty {
        SYN_STREAM => {
            let block = payload.get(10..).ok_or_else(|| broken("a frame is truncated"))?;
            ReceivedFrame::Open { id: id(payload)?, headers: headers.read(block)?, fin }
        }
        RST_STREAM => ReceivedFrame::Reset { id: id(payload)? },
        PING => ReceivedFrame::Ping { id: id(payload)? },
        GOAWAY => ReceivedFrame::GoAway,
        _ => ReceivedFrame::Other,
    })
}

#[derive(Debug)]
pub(crate) enum SentFrame {
    Reply { id: u32 },
    Data { id: u32, bytes: Bytes, fin: bool },
    Reset { id: u32, status: u32 },
    Ping { id: u32 },
}

fn put_control(out: &mut BytesMut, ty: u16, payload: &[u8]) {
    out.put_u16(0x8003);
    out.put_u16(ty);
    out.put_u32(u32::try_from(payload.len()).unwrap_or(0) & 0x00ff_ffff);
    out.put_slice(payload);
}

/// Adds a frame to what is to be written.
pub(crate) fn put(out: &mut BytesMut, send: &SentFrame, headers: &mut HeaderCodec) -> io::Result<()> {
    match send {
        SentFrame::Reply { id } => {
            let mut payload = id.to_be_bytes().to_vec();
            payload.extend(headers.write(&[])?);
            put_control(out, SYN_REPLY, &payload);
        }
        SentFrame::Data { id, bytes, fin } => {
            out.put_u32(*id);
            let len = u32::try_from(bytes.len()).unwrap_or(0) & 0x00ff_ffff;
            out.put_u32(u32::from(u8::from(*fin)) << 24 | len);
            out.put_slice(bytes);
        }
        SentFrame::Reset { id, status } => {
            let payload = [id.to_be_bytes(), status.to_be_bytes()].concat();
            put_control(out, RST_STREAM, &payload);
        }
        SentFrame::Ping { id } => put_control(out, PING, &id.to_be_bytes()),
    }
    Ok(())
}

/// Serves one port-forward session. `dial` connects to a port of the pod.
pub(crate) async fn serve<S, D, F, P>(stream: S, dial: D) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Send,
    D: Fn(u16) -> F,
    F: Future<Output = Result<P, String>> + Send + 'static,
    P: AsyncRead + AsyncWrite + Send + 'static,
{
    let (mut reader, mut writer) = tokio::io::split(Box::pin(stream));
    #[expect(clippy::disallowed_methods, reason = "belongs to one client's connection")]
    let (send, mut sends) = mpsc::channel::<SentFrame>(FRAMES_QUEUE_MAX);
    let write = async move {
        let mut headers = HeaderCodec::new()?;
        let mut out = BytesMut::new();
        while let Some(first) = sends.recv().await {
            put(&mut out, &first, &mut headers)?;
            while out.len() < READ_BYTES
                && let Ok(next) = sends.try_recv()
            {
                put(&mut out, &next, &mut headers)?;
            }
            writer.write_all(&out).await?;
            writer.flush().await?;
            out.clear();
        }
        writer.shutdown().await
    };
    let mut session = Session { send, dial, streams: BTreeMap::new(), halves: BTreeMap::new(), tasks: JoinSet::new() };
    let handler = &mut session;
    let read = async move {
        let mut headers = HeaderCodec::new()?;
        while let Some(frame) = read_frame(&mut reader, &mut headers).await? {
            if frame == ReceivedFrame::GoAway {
                break;
            }
            handler.handle(frame).await;
        }
        Ok::<(), io::Error>(())
    };
    let result = tokio::select! {
        result = read => result,
        // The client has left, and `read` gets a moment for the frames that it sent before.
        result = write.then(|result| tokio::time::sleep(DELIVERY_TIMEOUT).map(|()| result)) => result,
    };
    session.streams.clear();
    deliver_rest(session.tasks).await;
    result
}

/// Lets forwarded connections deliver what their client sent before it disconnected.
pub(crate) async fn deliver_rest<T: 'static>(mut connections: JoinSet<T>) {
    let _late =
        tokio::time::timeout(DELIVERY_TIMEOUT, async { while connections.join_next().await.is_some() {} }).await;
}

/// One side of a forwarded connection, waiting for the other.
#[derive(Default)]
struct Halves {
    error: Option<u32>,
    data: Option<(u32, u16, Incoming)>,
}

/// What arrives on a data stream.
struct Incoming {
    pieces: mpsc::Receiver<Bytes>,
    reset: oneshot::Receiver<()>,
}

struct Stream {
    /// `None` once the client has said that it sends no more.
    pieces: Option<mpsc::Sender<Bytes>>,
    /// Dropped or used when the client breaks the stream off.
    reset: Option<oneshot::Sender<()>>,
}

struct Session<D> {
    send: mpsc::Sender<SentFrame>,
    dial: D,
    streams: BTreeMap<u32, Stream>,
    halves: BTreeMap<String, Halves>,
    tasks: JoinSet<u32>,
}

impl<D> Session<D> {
    async fn handle<F, P>(&mut self, frame: ReceivedFrame)
    where
        D: Fn(u16) -> F,
        F: Future<Output = Result<P, String>> + Send + 'static,
        P: AsyncRead + AsyncWrite + Send + 'static,
    {
        while let Some(Ok(id)) = self.tasks.try_join_next() {
            self.streams.remove(&id);
        }
        match frame {
            ReceivedFrame::Open { id, headers, fin } => self.open(id, &headers, fin).await,
            ReceivedFrame::Data { id, bytes, fin } => self.data(id, bytes, fin).await,
            ReceivedFrame::Reset { id } => {
                if let Some(stream) = self.streams.remove(&id)
                    && let Some(reset) = stream.reset
                {
                    // The connection may have ended by itself; then nobody listens.
                    let _gone = reset.send(());
                }
            }
            // The client's pings have odd numbers and want an answer; even ones would answer ours.
            ReceivedFrame::Ping { id } if id % 2 == 1 => self.put(SentFrame::Ping { id }).await,
            ReceivedFrame::Ping { .. } | ReceivedFrame::GoAway | ReceivedFrame::Other => {}
        }
    }

    /// A writer that is gone has ended the session already.
    async fn put(&self, send: SentFrame) {
        let _gone = self.send.send(send).await;
    }

    async fn open<F, P>(&mut self, id: u32, headers: &[(String, String)], fin: bool)
    where
        D: Fn(u16) -> F,
        F: Future<Output = Result<P, String>> + Send + 'static,
        P: AsyncRead + AsyncWrite + Send + 'static,
    {
        let header = |name: &str| headers.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value.as_str());
        let port = header("port").parse::<u16>().ok().filter(|port| *port != 0);
        let ty = header("streamtype");
        let (Some(port), true) = (port, matches!(ty, "error" | "data") && self.streams.len() < STREAMS_MAX) else {
            return self.put(SentFrame::Reset { id, status: REFUSED_STREAM }).await;
        };
        self.put(SentFrame::Reply { id }).await;
        // Clients from before request ids opened the error stream and then, with the next number, its data stream.
        let request = match header("requestid") {
            "" if ty == "error" => format!("#{id}"),
            "" => format!("#{}", id.saturating_sub(2)),
            request => request.to_owned(),
        };
        let halves = self.halves.entry(request.clone()).or_default();
        if ty == "error" {
            halves.error = Some(id);
        } else {
            #[expect(clippy::disallowed_methods, reason = "belongs to one client's connection")]
            let (pieces, incoming) = mpsc::channel(PIECES_QUEUE_MAX);
            let (reset, was_reset) = oneshot::channel();
            self.streams.insert(id, Stream { pieces: (!fin).then_some(pieces), reset: Some(reset) });
            halves.data = Some((id, port, Incoming { pieces: incoming, reset: was_reset }));
        }
        if halves.error.is_some() && halves.data.is_some() {
            let halves = self.halves.remove(&request).unwrap_or_default();
            if let (Some(error), Some((data, port, incoming))) = (halves.error, halves.data) {
                self.tasks.spawn(forward((self.dial)(port), error, data, incoming, self.send.clone()));
            }
        }
        if self.halves.len() > STREAMS_MAX {
            self.halves.clear();
        }
    }

    async fn data(&mut self, id: u32, bytes: Bytes, fin: bool) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        // Nothing drains the queue until the error stream is opened, and waiting here would keep that frame unread.
        let is_unpaired = || self.halves.values().any(|halves| matches!(halves.data, Some((data, ..)) if data == id));
        if let Some(pieces) = &stream.pieces
            && !bytes.is_empty()
            && ((pieces.capacity() == 0 && is_unpaired()) || pieces.send(bytes).await.is_err())
        {
            // The pod takes no more.
            stream.pieces = None;
            return self.put(SentFrame::Reset { id, status: CANCEL }).await;
        }
        if fin && let Some(stream) = self.streams.get_mut(&id) {
            stream.pieces = None;
        }
    }
}

/// One forwarded connection, from dial to end. Answers the number of its data stream.
async fn forward<P>(
    dial: impl Future<Output = Result<P, String>>,
    error: u32,
    data: u32,
    incoming: Incoming,
    send: mpsc::Sender<SentFrame>,
) -> u32
where
    P: AsyncRead + AsyncWrite + Send,
{
    let Incoming { mut pieces, reset } = incoming;
    let problem = match dial.await {
        Err(problem) => Some(problem),
        Ok(pod) => {
            let (mut reader, mut writer) = tokio::io::split(Box::pin(pod));
            let up = async {
                while let Some(piece) = pieces.recv().await {
                    if writer.write_all(&piece).await.is_err() {
                        return;
                    }
                }
                // The pod may have closed before us; both ways the direction is over.
                let _closed = writer.shutdown().await;
            };
            let down = async {
                let mut buffer = BytesMut::with_capacity(READ_BYTES);
                while let Ok(1..) = reader.read_buf(&mut buffer).await {
                    let bytes = buffer.split().freeze();
                    if send.send(SentFrame::Data { id: data, bytes, fin: false }).await.is_err() {
                        return;
                    }
                    buffer.reserve(READ_BYTES);
                }
                let _gone = send.send(SentFrame::Data { id: data, bytes: Bytes::new(), fin: true }).await;
            };
            tokio::select! {
                _ = async { tokio::join!(up, down) } => None,
                Ok(()) = reset => None,
            }
        }
    };
    let failed = problem.is_some();
    let bytes = problem.map(Bytes::from).unwrap_or_default();
    // The client waits for the end of the error stream before it forgets the connection.
    let _gone = send.send(SentFrame::Data { id: error, bytes, fin: true }).await;
    if failed {
        let _gone = send.send(SentFrame::Data { id: data, bytes: Bytes::new(), fin: true }).await;
    }
    data
}

/// The frame by which a client opens a stream.
#[cfg(test)]
pub(crate) fn open_frame(id: u32, pairs: &[(&str, &str)], headers: &mut HeaderCodec) -> io::Result<BytesMut> {
    let mut payload = id.to_be_bytes().to_vec();
    payload.extend([0; 6]);
    payload.extend(headers.write(pairs)?);
    let mut out = BytesMut::new();
    put_control(&mut out, SYN_STREAM, &payload);
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::DuplexStream;

    #[test]
    fn the_dictionary_is_the_protocols() {
        let dictionary = dictionary();
        let mut a = 1u32;
        let mut b = 0u32;
        for byte in &dictionary {
            a = (a + u32::from(*byte)) % 65521;
            b = (b + a) % 65521;
        }
        assert_eq!((dictionary.len(), b << 16 | a), (1423, 0xe3c6_a7c2));
    }

    #[test]
    fn headers_survive_packing_one_block_after_the_other() {
        let mut one = HeaderCodec::new().unwrap();
        let mut other = HeaderCodec::new().unwrap();
        for round in 0..50 {
            let port = round.to_string();
            let long = "x".repeat(round * 100);
            let pairs = [("streamtype", "data"), ("port", port.as_str()), ("long", long.as_str())];
            let block = one.write(&pairs).unwrap();
            let want: Vec<(String, String)> = pairs.map(|(k, v)| (k.to_owned(), v.to_owned())).to_vec();
            assert_eq!(other.read(&block).unwrap(), want);
        }
    }

    #[test]
    fn damaged_headers_are_an_error_and_no_panic() {
        let block = HeaderCodec::new().unwrap().write(&[("port", "80"), ("streamtype", "error")]).unwrap();
        for at in 0..block.len() {
            for bit in 0..8 {
                let mut bad = block.clone();
                bad[at] ^= 1 << bit;
                let _ = HeaderCodec::new().unwrap().read(&bad);
            }
            let _ = HeaderCodec::new().unwrap().read(&block[..at]);
        }
    }

    /// A client of the protocol, as small as can be.
    struct Client {
        io: DuplexStream,
        headers: HeaderCodec,
    }

    impl Client {
        async fn open(&mut self, id: u32, ty: &str, fin: bool) {
            let pairs = [("streamtype", ty), ("port", "80"), ("requestid", "0")];
            let mut out = open_frame(id, &pairs, &mut self.headers).unwrap();
            out[4] = u8::from(fin);
            self.io.write_all(&out).await.unwrap();
        }

        async fn data(&mut self, id: u32, bytes: &'static str, fin: bool) {
            let mut out = BytesMut::new();
            put(&mut out, &SentFrame::Data { id, bytes: bytes.into(), fin }, &mut self.headers).unwrap();
            self.io.write_all(&out).await.unwrap();
        }

        /// All that comes on `ids` until each has ended.
        async fn collect(&mut self, ids: [u32; 2]) -> [String; 2] {
            let mut texts = [String::new(), String::new()];
            let mut ended = [false; 2];
            while ended != [true, true] {
                let frame = read_frame(&mut self.io, &mut self.headers).await.unwrap().unwrap();
                let ReceivedFrame::Data { id, bytes, fin } = frame else { continue };
                let at = ids.iter().position(|known| *known == id).unwrap();
                texts[at].push_str(std::str::from_utf8(&bytes).unwrap());
                ended[at] |= fin;
            }
            texts
        }
    }

    fn session(
        dial: impl Fn(u16) -> Result<DuplexStream, String> + Send + Sync + 'static,
    ) -> (Client, tokio::task::JoinHandle<io::Result<()>>) {
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        let dial = move |port| std::future::ready(dial(port));
        let task = tokio::spawn(async move { serve(theirs, dial).await });
        (Client { io: ours, headers: HeaderCodec::new().unwrap() }, task)
    }

    #[tokio::test]
    async fn a_connection_goes_through_and_ends_in_order() {
        let (mut client, session) = session(|port| {
            assert_eq!(port, 80);
            let (pod, io) = tokio::io::duplex(64);
            tokio::spawn(async move {
                let (mut reader, mut writer) = tokio::io::split(pod);
                let mut text = String::new();
                reader.read_to_string(&mut text).await.unwrap();
                writer.write_all(text.to_uppercase().as_bytes()).await.unwrap();
                writer.shutdown().await.unwrap();
            });
            Ok(io)
        });
        client.open(1, "error", true).await;
        client.open(3, "data", false).await;
        client.data(3, "hello ", false).await;
        client.data(3, "pod", true).await;
        assert_eq!(client.collect([1, 3]).await, [String::new(), "HELLO POD".to_owned()]);
        drop(client);
        session.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_refused_port_is_told_on_the_error_stream() {
        let (mut client, _session) = session(|_| Err("connection refused".to_owned()));
        client.open(1, "error", true).await;
        client.open(3, "data", false).await;
        assert_eq!(client.collect([1, 3]).await, ["connection refused".to_owned(), String::new()]);
    }

    #[tokio::test]
    async fn nonsense_ends_a_session_and_never_panics() {
        let mut rng = dhow_types::Rng::new(7);
        for _ in 0..300 {
            let (client, session) = session(|_| Err("no".to_owned()));
            let mut bytes = Vec::new();
            for _ in 0..rng.below(6) {
                let control = rng.chance(1, 2);
                bytes.extend(if control { [0x80, 3, 0, rng.below(10) as u8] } else { [0, 0, 0, rng.below(4) as u8] });
                let len = rng.below(40) as u8;
                bytes.extend([rng.below(2) as u8, 0, 0, len]);
                bytes.extend((0..len).map(|_| rng.below(256) as u8));
            }
            let Client { io, .. } = client;
            let (mut reader, mut writer) = tokio::io::split(io);
            let _closed = writer.write_all(&bytes).await;
            let _closed = writer.shutdown().await;
            let mut answer = Vec::new();
            let _broken = reader.read_to_end(&mut answer).await;
            let _ended = session.await.unwrap();
        }
    }
}
