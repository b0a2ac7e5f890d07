//! The resources of WASI 0.2.

use std::io::{ErrorKind, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};

use wasip2::cli::{terminal_stdin, terminal_stdout};
use wasip2::filesystem::preopens::get_directories;
use wasip2::filesystem::types::{DescriptorFlags, OpenFlags, PathFlags};
use wasip2::http::outgoing_handler::handle;
use wasip2::http::types::{
    Fields, FutureIncomingResponse, IncomingBody, OutgoingRequest, OutgoingResponse, RequestOptions, Scheme,
};
use wasip2::sockets::instance_network::instance_network;
use wasip2::sockets::ip_name_lookup::resolve_addresses;
use wasip2::sockets::network::{IpAddress, IpAddressFamily, IpSocketAddress, Ipv4SocketAddress};
use wasip2::sockets::tcp_create_socket::create_tcp_socket;

use crate::wasi::tls0_2_0_draft::types::ClientHandshake;
use crate::{LARGE, Result, hoard};

pub(crate) async fn run(case: &str) -> Result {
    let data = get_directories().into_iter().find(|(_, path)| path == "/data").ok_or("no volume");
    let open = |name: &str| -> Result<_> {
        Ok(data.as_ref()?.0.open_at(PathFlags::empty(), name, OpenFlags::empty(), DescriptorFlags::READ)?)
    };
    match case {
        "fields" => {
            let fields = || Fields::from_list(&[(LARGE.clone(), Vec::new())]);
            hoard(async || Ok((fields()?, OutgoingRequest::new(fields()?), OutgoingResponse::new(fields()?)))).await
        }
        "bodies" => {
            hoard(async || {
                let response = OutgoingResponse::new(Fields::new());
                let body = response.body()?;
                let stream = body.write()?;
                stream.write(LARGE.as_bytes())?;
                Ok((stream, body, response))
            })
            .await
        }
        "responses" => {
            hoard(async || {
                let response = || -> Result<_> {
                    let future = fetch()?;
                    future.subscribe().block();
                    Ok(future.get().ok_or("not ready")???)
                };
                Ok((fetch()?, response()?, response()?.consume()?, IncomingBody::finish(response()?.consume()?)))
            })
            .await
        }
        // One call starts all reads.
        "reads" => {
            let file = open("large")?;
            let mut count = 1;
            hoard(async || {
                let streams = (0..count).map(|_| Ok(file.read_via_stream(0)?)).collect::<Result<Vec<_>>>()?;
                let pollables: Vec<_> = streams.iter().map(|stream| stream.subscribe()).collect();
                wasip2::io::poll::poll(&pollables.iter().collect::<Vec<_>>());
                count = 1500;
                Ok((pollables, streams))
            })
            .await
        }
        "listings" => hoard(async || Ok((open("large")?, open("names")?.read_directory()?))).await,
        "sockets" => {
            let listener = TcpListener::bind("127.0.0.1:9000")?;
            hoard(async || {
                let udp = UdpSocket::bind("127.0.0.1:0")?;
                udp.send_to(LARGE.as_bytes(), udp.local_addr()?)?;
                Ok((udp, fill(TcpStream::connect("127.0.0.1:9000")?)?, fill(listener.accept()?.0)?))
            })
            .await
        }
        "server" => {
            let listener = TcpListener::bind("0.0.0.0:9000")?;
            println!("listening");
            hoard(async || fill(listener.accept()?.0)).await
        }
        "tls" => hoard(async || tls()).await,
        "tokens" => {
            hoard(async || {
                let (network, terminals) = (
                    instance_network(),
                    (terminal_stdin::get_terminal_stdin(), terminal_stdout::get_terminal_stdout()),
                );
                Ok((resolve_addresses(&network, "10.0.0.1")?, network, terminals, RequestOptions::new()))
            })
            .await
        }
        _ => Err("no such case".into()),
    }
}

fn fetch() -> Result<FutureIncomingResponse> {
    let request = OutgoingRequest::new(Fields::new());
    request.set_scheme(Some(&Scheme::Http))?;
    request.set_authority(Some("10.64.0.3:80"))?;
    request.set_path_with_query(Some("/"))?;
    Ok(handle(request, None)?)
}

/// Writes until the connection takes no more.
fn fill(mut stream: TcpStream) -> Result<TcpStream> {
    stream.set_nonblocking(true)?;
    loop {
        match stream.write(LARGE.as_bytes()) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(stream),
            written => written?,
        };
    }
}

/// Returns an unfinished handshake, and a session with `cache` or, beyond the limit on sessions, an error.
fn tls() -> Result<impl Sized> {
    let network = instance_network();
    let addresses = resolve_addresses(&network, "cache")?;
    addresses.subscribe().block();
    let Some(IpAddress::Ipv4(address)) = addresses.resolve_next_address()? else { return Err("no address".into()) };
    let socket = create_tcp_socket(IpAddressFamily::Ipv4)?;
    socket.start_connect(&network, IpSocketAddress::Ipv4(Ipv4SocketAddress { address, port: 6379 }))?;
    socket.subscribe().block();
    let (input, output) = socket.finish_connect()?;
    let future = ClientHandshake::finish(ClientHandshake::new("cache", input, output));
    future.subscribe().block();
    let unfinished = ClientHandshake::new(&LARGE, wasip2::cli::stdin::get_stdin(), wasip2::cli::stdout::get_stdout());
    Ok((future.get(), future, socket, unfinished))
}
