//! Ends an HTTP/1 connection whose client has left while it waited, so that the proxy and the endpoint stop working for it.
//!
//! Hyper either ignores the end of a client's stream during a request, or always takes it for a cancellation. Some clients
//! end their stream right after the request and still listen. Only the time of the end tells the two apart.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// The time from a request to the end of the client's stream within which the client may still listen. It allows for a
/// retransmission and a busy node, because a client that is taken for gone loses its response.
const HALF_CLOSE_DELAY_MAX: Duration = Duration::from_secs(1);
/// The time for which a client that may still listen is sent nothing before it counts as gone. It is shorter than the
/// default timeout of a route, so that such a client causes no 504.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// A client's connection that fails once the client has left. Hyper flushes it whenever it is polled.
pub(super) struct Watched<S, F> {
    stream: S,
    /// Tells whether a request waits for the end of its response.
    is_awaiting: F,
    input: Input,
}

enum Input {
    /// Hyper waits for bytes, and so notices their end itself.
    Wanted,
    /// Hyper has got bytes, and has not asked for more.
    Taken,
    /// Nothing has come since this time.
    Quiet(Instant),
    /// The first byte of what follows. An end behind it cannot be seen.
    Ahead(u8),
    /// The client ended its stream with its request. The timer runs from the last write.
    Ended(Pin<Box<Sleep>>),
}

impl<S: AsyncRead + Unpin, F: Fn() -> bool> Watched<S, F> {
    pub(super) fn new(stream: S, is_awaiting: F) -> Self {
        Self { stream, is_awaiting, input: Input::Wanted }
    }

    /// Is ready once the client has left.
    fn poll_left(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            self.input = match &mut self.input {
                Input::Wanted | Input::Ahead(_) => return Poll::Pending,
                _ if !(self.is_awaiting)() => return Poll::Pending,
                Input::Ended(silence) => return silence.as_mut().poll(cx),
                Input::Taken => Input::Quiet(Instant::now()),
                Input::Quiet(since) => {
                    let mut byte = [0];
                    let mut buf = ReadBuf::new(&mut byte);
                    match ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buf)) {
                        Ok(()) if !buf.filled().is_empty() => Input::Ahead(byte[0]),
                        // TLS reports an end without its closing message in this way.
                        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Poll::Ready(()),
                        _ if since.elapsed() >= HALF_CLOSE_DELAY_MAX => return Poll::Ready(()),
                        _ => Input::Ended(Box::pin(sleep(SILENCE_MAX))),
                    }
                }
            };
        }
    }

    fn note_write(&mut self) {
        if let Input::Ended(silence) = &mut self.input {
            silence.as_mut().reset(Instant::now() + SILENCE_MAX);
        }
    }
}

impl<S: AsyncRead + Unpin, F: Unpin> AsyncRead for Watched<S, F> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = match self.input {
            Input::Ahead(_) if buf.remaining() == 0 => return Poll::Ready(Ok(())),
            Input::Ahead(byte) => {
                buf.put_slice(&[byte]);
                // Without what follows, an upload would pass byte by byte.
                match Pin::new(&mut self.stream).poll_read(cx, buf) {
                    Poll::Pending => Poll::Ready(Ok(())),
                    read => read,
                }
            }
            _ => Pin::new(&mut self.stream).poll_read(cx, buf),
        };
        self.input = if read.is_ready() { Input::Taken } else { Input::Wanted };
        read
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin, F: Fn() -> bool + Unpin> AsyncWrite for Watched<S, F> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.note_write();
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.note_write();
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        Poll::Ready(match self.poll_left(cx) {
            Poll::Ready(()) => Err(io::ErrorKind::ConnectionAborted.into()),
            Poll::Pending => Ok(()),
        })
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Response;
    use http_body_util::Empty;
    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use std::sync::atomic::{AtomicBool, Ordering};
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    #[tokio::test]
    async fn looking_ahead_does_not_split_an_upload() {
        let (mut client, stream) = duplex(1024);
        let mut watched = Watched::new(stream, || true);
        for part in ["head", "body"] {
            client.write_all(part.as_bytes()).await.unwrap();
            watched.flush().await.unwrap();
            assert_eq!(watched.read(&mut [0; 64]).await.unwrap(), part.len());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_client_that_ends_its_stream_with_its_request_is_waited_for() {
        // The client sends a request, and a number lets that many milliseconds pass. Each response takes `delay_s`.
        for (script, delay_s, responses, ended_s) in [
            ("end", 20, 1, 20),
            ("100 end", 20, 1, 20),
            ("3000 end", 20, 0, 3),
            ("end", 150, 0, 30),
            ("3000 GET end", 20, 2, 40),
            ("25000 GET 3000 end", 20, 1, 28),
        ] {
            let (mut client, stream) = duplex(1024);
            let is_awaiting = AtomicBool::new(false);
            let service = service_fn(async |_| {
                is_awaiting.store(true, Ordering::Relaxed);
                sleep(Duration::from_secs(delay_s)).await;
                is_awaiting.store(false, Ordering::Relaxed);
                Ok::<_, io::Error>(Response::new(Empty::<&[u8]>::new()))
            });
            let stream = TokioIo::new(Watched::new(stream, || is_awaiting.load(Ordering::Relaxed)));
            let server = async { http1::Builder::new().half_close(true).serve_connection(stream, service).await.ok() };
            let began = Instant::now();
            let mut received = String::new();
            let play = async {
                for step in ["GET"].into_iter().chain(script.split(' ')) {
                    match step {
                        "GET" => client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap(),
                        "end" => client.shutdown().await.unwrap(),
                        ms => sleep(Duration::from_millis(ms.parse().unwrap())).await,
                    }
                }
                client.read_to_string(&mut received).await.unwrap();
            };
            tokio::join!(server, play);
            assert_eq!(
                (received.matches("200 OK").count(), began.elapsed().as_secs()),
                (responses, ended_s),
                "{script}"
            );
        }
    }
}
