//! A WASI 0.3 command that sends `PING` over `wasi:tls` to the Redis server `cache`. Its argument is the name to verify.

wit_bindgen::generate!({
    inline: "
        package wasi:tls@0.3.0-draft;
        interface types {
            resource error { to-debug-string: func() -> string; }
        }
        interface client {
            use types.{error};
            resource connector {
                constructor();
                send: func(cleartext: stream<u8>) -> tuple<stream<u8>, future<result<_, error>>>;
                receive: func(ciphertext: stream<u8>) -> tuple<stream<u8>, future<result<_, error>>>;
                connect: static async func(this: connector, server-name: string) -> result<_, error>;
            }
        }
        world imports { import client; }
    ",
});

use std::net::{SocketAddr, ToSocketAddrs};

use wasi::tls::client::Connector;
use wasip3::sockets::types::{IpAddressFamily, IpSocketAddress, Ipv4SocketAddress, TcpSocket};

struct Command;

wasip3::cli::command::export!(Command);

impl wasip3::exports::cli::run::Guest for Command {
    async fn run() -> Result<(), ()> {
        let args = wasip3::cli::environment::get_arguments();
        let Some(SocketAddr::V4(to)) = "cache:6379".to_socket_addrs().expect("a name").next() else {
            panic!("no IPv4")
        };
        let address = to.ip().octets().into();
        let socket = TcpSocket::create(IpAddressFamily::Ipv4).expect("a socket");
        socket.connect(IpSocketAddress::Ipv4(Ipv4SocketAddress { address, port: 6379 })).await.expect("connect");
        let (connector, (mut writer, cleartext)) = (Connector::new(), wit_stream::new());
        let (ciphertext, _encrypted) = connector.send(cleartext);
        let _sent = socket.send(ciphertext);
        let (ciphertext, _received) = socket.receive();
        let (mut reader, _decrypted) = connector.receive(ciphertext);
        if let Err(error) = Connector::connect(connector, args[1].clone()).await {
            println!("{}", error.to_debug_string());
            return Err(());
        }
        assert!(writer.write_all(b"PING\r\n".to_vec()).await.is_empty());
        let (_, reply) = reader.read(Vec::with_capacity(64)).await;
        print!("{}", String::from_utf8_lossy(&reply));
        Ok(())
    }
}
