//! The list of interfaces that every build links.

pub(crate) mod interfaces;
mod streams;
mod values;

use wasmtime::component::{HasSelf, Linker};
use wasmtime_wasi::WasiView;
use wasmtime_wasi::cli::{WasiCli, WasiCliView};
use wasmtime_wasi::clocks::{WasiClocks, WasiClocksView};
use wasmtime_wasi::p2::bindings as wasi;
use wasmtime_wasi::random::WasiRandom;
use wasmtime_wasi::sockets::{WasiSockets, WasiSocketsView};
use wasmtime_wasi_io::bindings::wasi::io;

use crate::device::serial;
use crate::dhow::{self, kubernetes, pod};
use crate::files::view::Filesystem;
use crate::guest::Guest;
use crate::guest::preopens::Directories;
use crate::p2::bindings::wasi::sockets as ours;
use crate::p2::streams::Io;
use crate::socket::Sockets;
use crate::{p2, p3};

/// Which WASI a program is made for. That of 0.3 includes that of 0.2.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wasi {
    /// 0.2, and preview 1.
    P2,
    /// 0.3: functions may wait without holding up others of their instance.
    P3,
}

/// The interfaces that [`add_to_linker`] links, without their version.
const INTERFACES: [&str; 29] = [
    "wasi:cli/environment",
    "wasi:cli/exit",
    "wasi:cli/stderr",
    "wasi:cli/stdin",
    "wasi:cli/stdout",
    "wasi:cli/terminal-input",
    "wasi:cli/terminal-output",
    "wasi:cli/terminal-stderr",
    "wasi:cli/terminal-stdin",
    "wasi:cli/terminal-stdout",
    "wasi:clocks/monotonic-clock",
    "wasi:clocks/wall-clock",
    "wasi:filesystem/preopens",
    "wasi:filesystem/types",
    "wasi:http/outgoing-handler",
    "wasi:http/types",
    "wasi:io/error",
    "wasi:io/poll",
    "wasi:io/streams",
    "wasi:random/insecure",
    "wasi:random/insecure-seed",
    "wasi:random/random",
    "wasi:sockets/instance-network",
    "wasi:sockets/ip-name-lookup",
    "wasi:sockets/network",
    "wasi:sockets/tcp",
    "wasi:sockets/tcp-create-socket",
    "wasi:sockets/udp",
    "wasi:sockets/udp-create-socket",
];

/// Release candidates of WASI that are linked as the release. [`p2::candidate`] restores the functions that changed after
/// `2023-10-18`. In `2023-11-10`, the timeouts of requests, the result of `future-trailers.get` and `ipv6-only` differ; a
/// program that imports these fails to link.
const CANDIDATES: [(&str, &str); 3] =
    [("@0.2.0", "rc-2023-10-18"), ("@0.2.0", "rc-2023-11-10"), ("@0.3.0", "rc-2026-03-15")];

/// The name of an interface without the suffix of a release candidate that is linked as its release.
pub fn released_name(name: &str) -> &str {
    let release = |(version, candidate): &(&str, &str)| {
        name.strip_suffix(candidate)?.strip_suffix(['-', '+']).filter(|release| release.ends_with(version))
    };
    CANDIDATES.iter().find_map(release).filter(|_| name.starts_with("wasi:")).unwrap_or(name)
}

/// Which WASI has to be linked for an import or export such as `wasi:cli/exit@0.2.3`; `None` if its version is of no
/// WASI that the host knows.
fn wasi_of(version: &str) -> Option<Wasi> {
    // A draft of a version is compatible with nothing but itself.
    let (line, patch) = version.rsplit_once('.')?;
    patch.parse::<u32>().ok()?;
    match line {
        "0.2" => Some(Wasi::P2),
        "0.3" => Some(Wasi::P3),
        _ => None,
    }
}

impl Wasi {
    /// The WASI version that this interface belongs to; `None` for drafts and other namespaces.
    pub fn of(interface: &str) -> Option<Self> {
        let (_, version) = released_name(interface).strip_prefix("wasi:")?.split_once('@')?;
        wasi_of(version)
    }
}

/// Whether this crate implements an import such as `wasi:cli/exit@0.2.3`. Versions of one minor line are
/// compatible, as the linker itself sees it.
pub fn is_core_import(name: &str) -> bool {
    let (interface, version) = released_name(name).split_once('@').unwrap_or((name, "0.2.0"));
    match wasi_of(version) {
        Some(Wasi::P2) => INTERFACES.contains(&interface),
        Some(Wasi::P3) => p3::INTERFACES.contains(&interface),
        None => {
            let offered = match interface {
                kubernetes::INTERFACE => kubernetes::LINE,
                serial::INTERFACE => serial::LINE,
                _ if pod::INTERFACES.contains(&interface) => pod::LINE,
                _ => return false,
            };
            version.rsplit_once('.').is_some_and(|(line, _)| line == offered)
        }
    }
}

/// Returns the interfaces that this crate links, each with the major and minor number of its version.
pub fn core_interfaces() -> impl Iterator<Item = (&'static str, &'static str)> {
    let wasi = INTERFACES.map(|name| (name, "0.2")).into_iter().chain(p3::INTERFACES.map(|name| (name, "0.3")));
    let own = [(kubernetes::INTERFACE, kubernetes::LINE), (serial::INTERFACE, serial::LINE)];
    wasi.chain(own).chain(pod::INTERFACES.map(|name| (name, pod::LINE)))
}

/// Whether a program with these imports expects to be notified before it is terminated.
pub fn imports_lifecycle<'a>(mut imports: impl Iterator<Item = &'a str>) -> bool {
    imports.any(|name| name.starts_with(pod::LIFECYCLE))
}

/// Links every interface that a container of WASI 0.2 may import. The list is spelled out, so that an interface nobody thought of
/// is a missing import and not a door to the host.
#[inline]
pub fn add_to_linker(l: &mut Linker<Guest>) -> wasmtime::Result<()> {
    wasi::filesystem::types::add_to_linker::<Guest, Filesystem>(l, Guest::guarded_files)?;
    wasi::filesystem::preopens::add_to_linker::<Guest, Directories>(l, Guest::preopens)?;
    wasi::cli::exit::add_to_linker::<Guest, WasiCli>(l, Guest::cli)?;
    wasi::cli::terminal_input::add_to_linker::<Guest, WasiCli>(l, Guest::cli)?;
    wasi::cli::terminal_output::add_to_linker::<Guest, WasiCli>(l, Guest::cli)?;
    wasi::cli::terminal_stdin::add_to_linker::<Guest, WasiCli>(l, Guest::cli)?;
    wasi::cli::terminal_stdout::add_to_linker::<Guest, WasiCli>(l, Guest::cli)?;
    wasi::cli::terminal_stderr::add_to_linker::<Guest, WasiCli>(l, Guest::cli)?;
    pod::add_to_linker(l)?;
    kubernetes::add_to_linker(l)?;
    dhow::serial::add_to_linker(l)?;
    add_request_path(l)
}

/// Links the interfaces whose glue is optimized for speed.
#[inline(never)]
fn add_request_path(l: &mut Linker<Guest>) -> wasmtime::Result<()> {
    io::error::add_to_linker::<Guest, Io>(l, |g| g.ctx().table)?;
    io::poll::add_to_linker::<Guest, HasSelf<Guest>>(l, |g| g)?;
    p2::streams::add_to_linker(l)?;
    wasi::clocks::wall_clock::add_to_linker::<Guest, WasiClocks>(l, Guest::clocks)?;
    wasi::clocks::monotonic_clock::add_to_linker::<Guest, WasiClocks>(l, Guest::clocks)?;
    wasi::random::random::add_to_linker::<Guest, WasiRandom>(l, |g| g.ctx().ctx.random())?;
    wasi::random::insecure::add_to_linker::<Guest, WasiRandom>(l, |g| g.ctx().ctx.random())?;
    wasi::random::insecure_seed::add_to_linker::<Guest, WasiRandom>(l, |g| g.ctx().ctx.random())?;
    p2::environment::add_to_linker(l)?;
    wasi::cli::stdin::add_to_linker::<Guest, WasiCli>(l, Guest::cli)?;
    wasi::cli::stdout::add_to_linker::<Guest, WasiCli>(l, Guest::cli)?;
    wasi::cli::stderr::add_to_linker::<Guest, WasiCli>(l, Guest::cli)?;
    // These two hold no socket: the network handle is a token, and the error codes are plain values.
    wasi::sockets::instance_network::add_to_linker::<Guest, WasiSockets>(l, Guest::sockets)?;
    wasi::sockets::network::add_to_linker::<Guest, WasiSockets>(
        l,
        &wasi::sockets::network::LinkOptions::default(),
        Guest::sockets,
    )?;
    ours::tcp_create_socket::add_to_linker::<Guest, Sockets>(l, Guest::pod_sockets)?;
    ours::tcp::add_to_linker::<Guest, Sockets>(l, Guest::pod_sockets)?;
    ours::udp_create_socket::add_to_linker::<Guest, Sockets>(l, Guest::pod_sockets)?;
    ours::udp::add_to_linker::<Guest, Sockets>(l, Guest::pod_sockets)?;
    ours::ip_name_lookup::add_to_linker::<Guest, Sockets>(l, Guest::pod_sockets)?;
    wasmtime_wasi_http::p2::add_only_http_to_linker_async(l)?;
    p2::request_path::add_to_linker(l)
}
