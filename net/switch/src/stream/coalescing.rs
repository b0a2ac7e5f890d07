//! Sends a guest's consecutive small writes to a host socket with one system call.
//!
//! WASI 0.2 has no vectored write, so the head and the body of a response arrive separately. They are held back until
//! the guest reads, writes to another host socket, waits, or is interrupted.

use super::host_stream::Socket;
use std::cell::Cell;
use std::sync::Arc;

/// The most that is held back.
pub(super) const HELD_BYTES_MAX: usize = 4096;

thread_local! {
    static IS_ACTIVE: Cell<bool> = const { Cell::new(false) };
    /// The socket that holds bytes back. It has them itself, which keeps their order if another thread writes to it.
    static HOLDER: Cell<Option<Arc<Socket>>> = const { Cell::new(None) };
}

/// Runs one time slice of a guest. Its writes have been passed on when this returns.
pub fn coalesce_writes<T>(slice: impl FnOnce() -> T) -> T {
    struct Restore(bool);
    impl Drop for Restore {
        fn drop(&mut self) {
            IS_ACTIVE.set(self.0);
            release();
        }
    }
    let _restore = Restore(IS_ACTIVE.replace(true));
    slice()
}

/// Returns whether the socket may hold bytes back, and sends those of any other.
// A guest's stack moves between threads, so its callers must not keep the address of a thread-local variable.
#[inline(never)]
pub(super) fn hold(socket: &Arc<Socket>) -> bool {
    let is_active = IS_ACTIVE.get();
    if is_active {
        HOLDER.replace(Some(socket.clone())).filter(|it| !Arc::ptr_eq(it, socket)).inspect(Socket::release);
    }
    is_active
}

/// Sends the bytes that this thread has held back.
#[inline(never)]
pub(super) fn release() {
    HOLDER.take().inspect(Socket::release);
}

#[cfg(test)]
mod tests {
    use super::super::host_stream::HostStream;
    use super::*;
    use std::io::Read as _;
    use std::net::TcpStream;

    #[expect(clippy::disallowed_methods, reason = "no node is involved")]
    async fn pair() -> (HostStream, TcpStream) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.set_read_timeout(Some(std::time::Duration::from_secs(30))).unwrap();
        let server = listener.accept().await.unwrap().0;
        server.writable().await.unwrap();
        (HostStream::new(server, tokio::runtime::Handle::current()), client)
    }

    fn expect_both(mut client: &TcpStream) {
        let mut bytes = [0; 8];
        client.read_exact(&mut bytes).unwrap();
        assert_eq!(&bytes, b"headbody");
    }

    #[tokio::test]
    async fn small_writes_wait_only_until_the_guest_does_something_else() {
        let (other, _client) = pair().await;
        let write = |stream: &HostStream, text: &str| stream.try_write(text.to_owned().into(), true).unwrap();
        let actions: [&dyn Fn(&HostStream); 6] = [
            &|stream| drop(stream.try_read(1)),
            &|_| write(&other, "x"),
            &|stream| write(stream, &"x".repeat(HELD_BYTES_MAX)),
            &|stream| std::thread::scope(|threads| drop(threads.spawn(|| write(stream, "x")))),
            &HostStream::shutdown_write,
            &|stream| assert!(stream.is_flushed()),
        ];
        for action in actions.map(Some).into_iter().chain([None]) {
            let (stream, client) = pair().await;
            coalesce_writes(|| {
                ["head", "body"].iter().for_each(|part| write(&stream, part));
                assert_eq!(rustix::io::ioctl_fionread(&client), Ok(0));
                if let Some(action) = action {
                    action(&stream);
                    expect_both(&client);
                }
                drop(stream);
            });
            if action.is_none() {
                expect_both(&client);
            }
        }
    }
}
