//! One HTTP/1 connection to an endpoint. It has no task: the caller that awaits the response drives it, which saves a
//! task wakeup per request.

use crate::request::body::RequestBody;
use crate::upstream::link::Link;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use tokio::task::coop::unconstrained;
use tokio::time::Instant;

/// What a connection keeps of a message at most.
const KEPT_BYTES_MAX: usize = 64 << 10;

/// One connection.
pub(crate) struct Http1 {
    sender: SendRequest<RequestBody>,
    /// `None` when it has ended.
    driver: Option<BoxFuture<'static, hyper::Result<()>>>,
    /// When it became free last.
    pub(crate) free_since: Instant,
}

/// Why a request has no response.
pub(crate) struct Failure {
    pub(crate) error: hyper::Error,
    /// The request, if none of it was sent.
    pub(crate) unsent: Option<Request<RequestBody>>,
}

impl Http1 {
    pub(crate) async fn open(link: Link) -> Result<Box<Self>, hyper::Error> {
        let (sender, driver) = http1::Builder::new().max_buf_size(KEPT_BYTES_MAX).handshake(TokioIo::new(link)).await?;
        Ok(Box::new(Self { sender, driver: Some(Box::pin(driver.with_upgrades())), free_since: Instant::now() }))
    }

    /// Does all that can be done now.
    pub(crate) fn drive(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(driver) = &mut self.driver else { return Poll::Ready(()) };
        match driver.as_mut().poll(cx) {
            Poll::Pending => Poll::Pending,
            Poll::Ready(ended) => {
                if let Err(error) = ended {
                    tracing::debug!(%error, "connection to an endpoint failed");
                }
                // Whoever waits for something of it hears of the end by this.
                self.driver = None;
                Poll::Ready(())
            }
        }
    }

    /// Sends a request and waits for the head of its response. The body comes while the connection is driven on.
    #[expect(clippy::result_large_err, reason = "the response is as large as the request that a failure returns")]
    pub(crate) async fn send(
        mut self: Box<Self>,
        request: Request<RequestBody>,
    ) -> Result<(Response<Incoming>, Box<Self>), Failure> {
        // What completes it happens while the connection is driven, so it need not wake anybody.
        let mut response = pin!(unconstrained(self.sender.try_send_request(request)));
        let received = poll_fn(|cx| {
            let _more = self.drive(cx);
            response.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        });
        match received.await {
            Ok(response) => Ok((response, self)),
            Err(mut failure) => {
                let unsent = failure.take_message();
                Err(Failure { error: failure.into_error(), unsent })
            }
        }
    }

    /// Whether the connection can take another request.
    pub(crate) fn is_free(&mut self) -> bool {
        if self.driver.is_some() && !self.sender.is_ready() {
            let _more = self.drive(&mut Context::from_waker(Waker::noop()));
        }
        self.driver.is_some() && self.sender.is_ready()
    }
}
