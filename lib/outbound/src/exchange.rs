//! Sends one DNS query to the name servers.

use crate::settings::Settings;
use crate::stagger::stagger;
use bytes::{Bytes, BytesMut};
use domain::base::iana::Rcode;
use domain::base::{Message, MessageBuilder, Name, Rtype};
use domain::rdata::{A, Aaaa, Soa};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

/// How long a server may think before the next one is asked beside it.
const HEAD_START: Duration = Duration::from_secs(1);
/// The longest answer that is read from a datagram. Servers send no more than 512 bytes to those who do not ask for more.
const DATAGRAM_MAX: usize = 4096;

/// The family of the addresses that are asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Family {
    V4,
    V6,
}

/// What a server has said. No addresses: there are none.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) ips: Vec<IpAddr>,
    /// How long it may be kept.
    pub(crate) ttl: Duration,
    pub(crate) server: Option<SocketAddr>,
}

/// No server has answered.
#[derive(Debug)]
pub(crate) struct Unanswered;

/// Asks `servers` for the addresses of a full name. Only the first one is believed at once when it says that there are
/// none: a company's own server may know names that a public one beside it does not.
pub(crate) async fn ask(
    settings: &Settings,
    servers: &[SocketAddr],
    name: &str,
    family: Family,
) -> Result<Answer, Unanswered> {
    let Some(question) = question(name, family) else {
        return Ok(Answer { ips: Vec::new(), ttl: Duration::ZERO, server: None });
    };
    for _ in 0..settings.attempts {
        let question = &question;
        let attempts = servers.iter().copied().enumerate().map(|(at, server)| async move {
            let asked = tokio::time::timeout(settings.timeout, ask_one(server, question, family, settings.tcp));
            match asked.await.unwrap_or(Err(io::ErrorKind::TimedOut.into())) {
                Ok(answer) if at == 0 || !answer.ips.is_empty() => Ok(answer),
                Ok(answer) => Err(Some(answer)),
                Err(error) => {
                    tracing::debug!(%server, %error, "DNS query failed");
                    Err(None)
                }
            }
        });
        match stagger(attempts, HEAD_START).await {
            Ok(answer) => return Ok(answer),
            Err(others) => {
                if let Some(answer) = others.into_iter().flatten().next() {
                    return Ok(answer);
                }
            }
        }
    }
    Err(Unanswered)
}

/// Passes a question of any kind on, and gives the answer as it came. `None` if no server has one.
pub(crate) async fn forward(settings: &Settings, servers: &[SocketAddr], question: Bytes, tcp: bool) -> Option<Bytes> {
    let asked = Message::from_octets(question.clone()).ok()?;
    let mut own = BytesMut::from(&question[..]);
    own[..2].copy_from_slice(&(getrandom::u32().ok()? as u16).to_be_bytes());
    let own = &Message::from_octets(own.freeze()).ok()?;
    let attempts = servers.iter().copied().map(|server| async move {
        let exchange = async { if tcp { by_tcp(server, own).await } else { by_udp(server, own).await } };
        let message = tokio::time::timeout(settings.timeout, exchange).await.ok().and_then(Result::ok).ok_or(())?;
        if matches!(message.header().rcode(), Rcode::SERVFAIL | Rcode::REFUSED) { Err(()) } else { Ok(message) }
    });
    let answer = stagger(attempts, HEAD_START).await.ok()?;
    let mut answer = BytesMut::from(answer.as_slice());
    answer[..2].copy_from_slice(&asked.header().id().to_be_bytes());
    Some(answer.freeze())
}

/// `None` for a text that cannot be a name.
fn question(name: &str, family: Family) -> Option<Message<Bytes>> {
    let name: Name<Bytes> = name.parse().ok()?;
    let rtype = match family {
        Family::V4 => Rtype::A,
        Family::V6 => Rtype::AAAA,
    };
    let mut message = MessageBuilder::new_bytes();
    // Hard to guess, as the port is: nobody else must be able to answer.
    message.header_mut().set_id(getrandom::u32().ok()? as u16);
    message.header_mut().set_rd(true);
    let mut message = message.question();
    message.push((&name, rtype)).ok()?;
    Some(message.into_message())
}

async fn ask_one(server: SocketAddr, question: &Message<Bytes>, family: Family, tcp: bool) -> io::Result<Answer> {
    let mut message = if tcp { by_tcp(server, question).await? } else { by_udp(server, question).await? };
    if message.header().tc() && !tcp {
        message = by_tcp(server, question).await?;
    }
    read(&message, family).map(|(ips, ttl)| Answer { ips, ttl, server: Some(server) })
}

async fn by_udp(server: SocketAddr, question: &Message<Bytes>) -> io::Result<Message<Bytes>> {
    let any: IpAddr = if server.is_ipv4() { [0; 4].into() } else { [0; 16].into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(question.as_slice()).await?;
    let mut buffer = vec![0; DATAGRAM_MAX];
    loop {
        let len = socket.recv(&mut buffer).await?;
        // What answers another question is a late one, or forged.
        if let Ok(message) = Message::from_octets(Bytes::copy_from_slice(&buffer[..len]))
            && message.is_answer(question)
        {
            return Ok(message);
        }
    }
}

async fn by_tcp(server: SocketAddr, question: &Message<Bytes>) -> io::Result<Message<Bytes>> {
    let mut stream = TcpStream::connect(server).await?;
    let len = u16::try_from(question.as_slice().len()).expect("a DNS query fits in a message");
    let mut sent = len.to_be_bytes().to_vec();
    sent.extend_from_slice(question.as_slice());
    stream.write_all(&sent).await?;
    let mut answer = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut answer).await?;
    let message = Message::from_octets(Bytes::from(answer)).ok().filter(|message| message.is_answer(question));
    message.ok_or_else(|| malformed("response does not match the query"))
}

/// The addresses in an answer, and how long they hold; for a name without any, how long that holds.
pub(crate) fn read(message: &Message<Bytes>, family: Family) -> io::Result<(Vec<IpAddr>, Duration)> {
    let header = message.header();
    if !matches!(header.rcode(), Rcode::NOERROR | Rcode::NXDOMAIN) {
        return Err(io::Error::other(format!("server returned {}", header.rcode())));
    }
    let answer = message.answer().map_err(malformed)?;
    let mut ttl = Duration::MAX;
    for record in answer {
        ttl = ttl.min(record.map_err(malformed)?.ttl().into_duration());
    }
    // The name itself, or what its aliases lead to.
    let name = message.canonical_name().ok_or_else(|| malformed("CNAME chain does not resolve"))?;
    let ips: Vec<IpAddr> = match family {
        Family::V4 => {
            answer.limit_to::<A>().flatten().filter(|r| *r.owner() == name).map(|r| r.data().addr().into()).collect()
        }
        Family::V6 => {
            answer.limit_to::<Aaaa>().flatten().filter(|r| *r.owner() == name).map(|r| r.data().addr().into()).collect()
        }
    };
    if !ips.is_empty() {
        return Ok((ips, ttl));
    }
    if !header.aa() && !header.ra() {
        return Err(malformed("server has no answer and does not recurse"));
    }
    // RFC 2308: without this record nothing says how long.
    let soa = message.authority().ok().and_then(|records| records.limit_to::<Soa<_>>().flatten().next());
    let ttl = soa.map_or(Duration::ZERO, |soa| soa.ttl().min(soa.data().minimum()).into_duration());
    Ok((ips, ttl))
}

fn malformed(error: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}
