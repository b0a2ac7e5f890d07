//! Tests a host stream with a real socket.

use super::HostStream;
use crate::stream::coalescing::{HELD_BYTES_MAX, coalesce_writes};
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
async fn bytes_after_urgent_data_can_be_read() {
    use rustix::net::{SendFlags, send};
    let (stream, client) = pair().await;
    client.set_nodelay(true).unwrap();
    for (text, flags) in [("one", SendFlags::empty()), ("!", SendFlags::OOB), ("two", SendFlags::empty())] {
        send(&client, text.as_bytes(), flags).unwrap();
    }
    for expected in ["one", "two"] {
        let readable = std::future::poll_fn(|cx| stream.poll_readable(cx, None));
        tokio::time::timeout(std::time::Duration::from_secs(30), readable).await.unwrap();
        assert_eq!(stream.try_read(3).unwrap().unwrap(), expected);
    }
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
