//! Stands in for `tokio::signal`.
//!
//! The node's stop notice is SIGTERM. A program that has never listened for that gets Ctrl-C instead, because its code
//! for SIGTERM may be behind `cfg(unix)`. No other signal ever arrives.

pub async fn ctrl_c() -> std::io::Result<()> {
    unix::signal(unix::SignalKind::interrupt())?.recv().await;
    Ok(())
}

pub mod unix {
    use crate::io::{Interest, PollEvented};
    use std::io;
    use std::os::fd::OwnedFd;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
    use std::task::{Context, Poll, ready};

    const NOTICE: &str = "/dev/stop-notice";

    static HANDLES_SIGTERM: AtomicBool = AtomicBool::new(false);
    /// A program that waits for a second signal, to exit at once, must not get one.
    static IS_DELIVERED: AtomicBool = AtomicBool::new(false);

    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    pub struct SignalKind(i32);

    macro_rules! kinds {
        ($($name:ident $number:literal)*) => { $(pub const fn $name() -> Self { Self($number) })* };
    }

    impl SignalKind {
        kinds!(hangup 1 interrupt 2 quit 3 user_defined1 10 user_defined2 12 pipe 13 alarm 14 terminate 15);
        kinds!(child 17 window_change 28 io 29);

        pub const fn from_raw(number: i32) -> Self {
            Self(number)
        }

        pub const fn as_raw_value(&self) -> i32 {
            self.0
        }
    }

    #[derive(Debug)]
    pub struct Signal {
        kind: SignalKind,
        /// mio has no type for other descriptors on WASI. This one is only polled.
        notice: Option<PollEvented<mio::net::TcpStream>>,
    }

    pub fn signal(kind: SignalKind) -> io::Result<Signal> {
        if ![SignalKind::interrupt(), SignalKind::terminate()].contains(&kind) || IS_DELIVERED.load(Relaxed) {
            return Ok(Signal { kind, notice: None });
        }
        let explain =
            |err: io::Error| io::Error::new(err.kind(), format!("opening {NOTICE}, which needs Dhow 0.6: {err}"));
        let descriptor = OwnedFd::from(std::fs::File::open(NOTICE).map_err(explain)?);
        HANDLES_SIGTERM.fetch_or(kind == SignalKind::terminate(), Relaxed);
        Ok(Signal { kind, notice: Some(PollEvented::new_with_interest(descriptor.into(), Interest::READABLE)?) })
    }

    impl Signal {
        pub async fn recv(&mut self) -> Option<()> {
            std::future::poll_fn(|context| self.poll_recv(context)).await
        }

        pub fn poll_recv(&mut self, context: &mut Context<'_>) -> Poll<Option<()>> {
            let Some(notice) = &self.notice else { return Poll::Pending };
            let is_given = ready!(notice.registration().poll_read_ready(context)).is_ok();
            self.notice = None;
            if !is_given || (self.kind == SignalKind::interrupt() && HANDLES_SIGTERM.load(Relaxed)) {
                return Poll::Pending;
            }
            IS_DELIVERED.store(true, Relaxed);
            Poll::Ready(Some(()))
        }
    }
}
