//! WASI 0.2: the environment, streams, and the sockets and name lookup of the Pod's network.

pub(crate) mod candidate;
pub(crate) mod environment;
pub(crate) mod lookup;
mod poll;
pub(crate) mod request_path;
pub(crate) mod streams;
pub(crate) mod tcp;
pub(crate) mod udp;

pub(crate) mod bindings {
    //! The socket interfaces, generated anew so that our own resources stand behind them.
    #![allow(missing_docs, unreachable_pub)]

    wasmtime::component::bindgen!({
        path: "../../wit",
        world: "dhow:container/sockets",
        imports: { default: trappable },
        require_store_data_send: true,
        with: {
            "wasi:io": wasmtime_wasi_io::bindings::wasi::io,
            "wasi:clocks": wasmtime_wasi::p2::bindings::clocks,
            "wasi:sockets/network": wasmtime_wasi::p2::bindings::sockets::network,
            "wasi:sockets/tcp.tcp-socket": crate::p2::tcp::TcpSocket,
            "wasi:sockets/udp.udp-socket": crate::p2::udp::UdpSocket,
            "wasi:sockets/udp.incoming-datagram-stream": crate::p2::udp::IncomingDatagrams,
            "wasi:sockets/udp.outgoing-datagram-stream": crate::p2::udp::OutgoingDatagrams,
            "wasi:sockets/ip-name-lookup.resolve-address-stream": crate::p2::lookup::Addresses,
        },
        trappable_error_type: { "wasi:sockets/network.error-code" => wasmtime_wasi::p2::SocketError },
    });
}
