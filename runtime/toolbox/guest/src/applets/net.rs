//! Names and connections: `nslookup`, `getent`, `nc`.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream, ToSocketAddrs, UdpSocket};
use std::time::{Duration, Instant};

use domain::base::iana::Class;
use domain::base::{Name, Rtype};

use super::sockets::{TICK, connect, insist, lookup};
use super::{Cx, Fail, Options, Outcome, dns, number};
use crate::platform;

pub(super) fn nslookup(cx: &mut Cx, args: &[String]) -> Outcome {
    let options = Options::read(args, "", &[])?;
    let Some(name) = options.rest.first() else { return Err(Fail::Say("usage: nslookup NAME".to_owned())) };
    if let Ok(ip) = name.parse() {
        return names_of(cx, ip);
    }
    let found = (name.as_str(), 0).to_socket_addrs().map(|found| found.map(|a| a.ip()).collect::<Vec<_>>());
    let Some(mut found) = found.ok().filter(|found| !found.is_empty()) else {
        return Err(Fail::Say(format!("can't resolve '{name}'")));
    };
    found.dedup();
    cx.line(&format!("Name:\t{name}"))?;
    for address in found {
        cx.line(&format!("Address:\t{address}"))?;
    }
    Ok(0)
}

/// The names of an address: only a DNS server knows them.
fn names_of(cx: &mut Cx, ip: IpAddr) -> Outcome {
    let fault = |error: String| Fail::Say(format!("{ip}: {error}"));
    let name = Name::reverse_from_addr(ip).map_err(|error| fault(error.to_string()))?;
    let client = dns::Client::new(dns::Settings::read(cx).servers);
    let reply = client.ask(&name, Rtype::PTR, Class::IN).map_err(|error| fault(error.to_string()))?;
    let records = reply.answers().map_err(|error| fault(error.to_string()))?;
    let names: Vec<_> = records.into_iter().filter(|record| record.rtype == Rtype::PTR).collect();
    if names.is_empty() {
        return Err(Fail::Say(format!("can't find {ip}: {}", reply.message.header().rcode())));
    }
    for record in names {
        cx.line(&format!("{}\tname = {}", record.owner, record.data))?;
    }
    Ok(0)
}

/// `getent hosts NAME`: the pod's network is the only one of its databases.
pub(super) fn getent(cx: &mut Cx, args: &[String]) -> Outcome {
    let [database, names @ ..] = args else { return Err(Fail::Say("usage: getent hosts NAME...".to_owned())) };
    if !["hosts", "ahosts", "ahostsv4", "ahostsv6"].contains(&database.as_str()) {
        return Err(Fail::Say(format!("unknown database: {database}; there is `hosts`")));
    }
    let mut code = 0;
    for name in names {
        let found = (name.as_str(), 0).to_socket_addrs().into_iter().flatten().map(|found| found.ip());
        let mut found: Vec<IpAddr> = found.filter(|ip| database != "ahostsv4" || ip.is_ipv4()).collect();
        found.dedup();
        if database == "hosts" {
            found.truncate(1);
        }
        if found.is_empty() {
            code = 2;
        }
        for ip in found {
            cx.line(&format!("{:<15} {name}", ip.to_string()))?;
        }
    }
    Ok(code)
}

pub(super) fn nc(cx: &mut Cx, args: &[String]) -> Outcome {
    // Nothing is negotiated, as `-t` would have it with a telnet server.
    let options = Options::read(args, "lp:uw:zvknt", &[])?;
    let wait = options.value('w').map(number::<u64>).transpose()?.map(Duration::from_secs);
    if options.has('l') {
        let port = options.value('p').or(options.rest.last().map(String::as_str));
        let port: u16 = number(port.ok_or_else(|| Fail::Say("usage: nc -l -p PORT".to_owned()))?)?;
        let listener = TcpListener::bind(("0.0.0.0", port))?;
        listener.set_nonblocking(true)?;
        loop {
            let stream = match listener.accept() {
                Ok((stream, _)) => stream,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    platform::sleep(TICK)?;
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            talk(cx, stream, wait)?;
            if !options.has('k') {
                return Ok(0);
            }
        }
    }
    let [host, port] = &options.rest[..] else {
        return Err(Fail::Say("usage: nc [-u] [-z] [-w SECONDS] HOST PORT, or nc -l -p PORT".to_owned()));
    };
    let address = lookup(host, number(port)?)?;
    if options.has('u') {
        return datagrams(cx, address, wait);
    }
    let stream = match wait.filter(|wait| !wait.is_zero()) {
        Some(wait) => connect(address, wait),
        None => TcpStream::connect(address),
    };
    let stream = stream.map_err(|error| Fail::Say(format!("{host} ({address}): {error}")))?;
    if options.has('v') {
        writeln!(cx.stderr, "{host} ({address}) open")?;
    }
    if options.has('z') {
        return Ok(0);
    }
    talk(cx, stream, wait)?;
    Ok(0)
}

/// Both ways until the other side ends.
fn talk(cx: &mut Cx, mut stream: TcpStream, wait: Option<Duration>) -> Result<(), Fail> {
    stream.set_nonblocking(true)?;
    let (mut input, mut buffer) = (cx.stdin.clone(), vec![0; 16 * 1024]);
    let (mut open, mut unsent, mut last) = (true, Vec::new(), Instant::now());
    loop {
        let mut idle = true;
        if open && unsent.is_empty() && input.is_readable() {
            idle = false;
            match input.read(&mut buffer)? {
                0 => {
                    open = false;
                    // The other side may have closed before.
                    let _closed = stream.shutdown(Shutdown::Write);
                }
                count => unsent.extend_from_slice(&buffer[..count]),
            }
        }
        if !unsent.is_empty() {
            match stream.write(&unsent) {
                Ok(count) => {
                    idle = false;
                    unsent.drain(..count);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error.into()),
            }
        }
        match stream.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(count) => {
                idle = false;
                cx.stdout.write_all(&buffer[..count])?;
                platform::flush();
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error.into()),
        }
        if idle {
            if wait.is_some_and(|wait| last.elapsed() > wait) {
                return Ok(());
            }
            if open { platform::wait(TICK)? } else { platform::sleep(TICK)? }
        } else {
            last = Instant::now();
        }
    }
}

/// Sends each line as a datagram and shows the answers.
fn datagrams(cx: &mut Cx, address: SocketAddr, wait: Option<Duration>) -> Outcome {
    let socket = UdpSocket::bind(("0.0.0.0", 0))?;
    socket.connect(address)?;
    socket.set_nonblocking(true)?;
    let (mut input, mut buffer, mut open) = (cx.stdin.clone(), vec![0; 64 * 1024], true);
    // Datagrams have no end: after the input's, answers are waited for a moment.
    let wait = wait.unwrap_or(Duration::from_secs(1));
    let mut last = Instant::now();
    loop {
        if open && input.is_readable() {
            match input.read(&mut buffer)? {
                0 => open = false,
                count => drop(insist(wait, || socket.send(&buffer[..count]))?),
            }
            last = Instant::now();
        }
        match socket.recv(&mut buffer) {
            Ok(count) => {
                cx.stdout.write_all(&buffer[..count])?;
                platform::flush();
                last = Instant::now();
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                if !open && last.elapsed() > wait {
                    return Ok(0);
                }
                if open { platform::wait(TICK)? } else { platform::sleep(TICK)? }
            }
            Err(error) => return Err(error.into()),
        }
    }
}
