//! The resources, streams and unfinished calls of WASI 0.3.

use std::pin::Pin;
use std::task::Poll;

use wasip3::cli::{terminal_stdin, terminal_stdout};
use wasip3::filesystem::preopens::get_directories;
use wasip3::filesystem::types::{DescriptorFlags, OpenFlags, PathFlags};
use wasip3::http::types::{Fields, Request, RequestOptions, Response};
use wasip3::sockets::types::{IpAddressFamily, IpSocketAddress, Ipv4SocketAddress, TcpSocket, UdpSocket};
use wasip3::{wit_future, wit_stream};

use crate::wasi::tls0_3_0_draft::client::Connector;
use crate::{LARGE, Result, hoard};

pub(crate) async fn run(case: &str) -> Result {
    let local = |port| IpSocketAddress::Ipv4(Ipv4SocketAddress { address: (127, 0, 0, 1), port });
    match case {
        "fields" => {
            let fields = || Fields::from_list(&[(LARGE.clone(), Vec::new())]);
            hoard(async || {
                let [first, second] = [(); 2].map(|()| wit_future::new(|| Ok(None)));
                let request = Request::new(fields()?, None, first.1, None);
                let response = Response::new(fields()?, None, second.1);
                let terminals = (terminal_stdin::get_terminal_stdin(), terminal_stdout::get_terminal_stdout());
                Ok((fields()?, request, response, first.0, second.0, RequestOptions::new(), terminals))
            })
            .await
        }
        "listings" => {
            let (data, _) = get_directories().into_iter().find(|(_, path)| path == "/data").ok_or("no volume")?;
            hoard(async || {
                let dir = data.open_at(PathFlags::empty(), "names".into(), OpenFlags::empty(), DescriptorFlags::READ);
                let dir = dir.await?;
                let (mut entries, outcome) = dir.read_directory();
                entries.next().await.ok_or("no entry")?;
                Ok((dir, entries, outcome))
            })
            .await
        }
        "sockets" => {
            let listener = TcpSocket::create(IpAddressFamily::Ipv4)?;
            listener.bind(local(9000))?;
            let mut accepted = listener.listen()?;
            hoard(async || {
                let (tcp, udp) = (TcpSocket::create(IpAddressFamily::Ipv4)?, UdpSocket::create(IpAddressFamily::Ipv4)?);
                tcp.connect(local(9000)).await?;
                let (mut writer, reader) = wit_stream::new();
                let sent = tcp.send(reader);
                drop(writer.write(LARGE.clone().into()).await);
                udp.bind(local(0))?;
                udp.send(LARGE.clone().into(), Some(udp.get_local_address()?)).await?;
                Ok((tcp, udp, writer, sent, accepted.next().await))
            })
            .await
        }
        "tls" => {
            hoard(async || {
                let (connector, (writer, reader)) = (Connector::new(), wit_stream::new());
                let failed = started(Connector::connect(Connector::new(), "cache".into())).await;
                Ok((connector.send(reader), connector, writer, failed))
            })
            .await
        }
        _ => Err("no such case".into()),
    }
}

/// Starts a call, and returns it with its result if it has one already.
async fn started<F: Future>(call: F) -> (Poll<F::Output>, Pin<Box<F>>) {
    let mut call = Box::pin(call);
    (std::future::poll_fn(|cx| Poll::Ready(call.as_mut().poll(cx))).await, call)
}
