//! The cluster DNS server that each node runs for its own Pods.
//!
//! Programs that resolve names through WASI do not need it. It serves programs that send DNS queries themselves,
//! following `/etc/resolv.conf`, and queries for records other than addresses. Names outside the cluster are forwarded
//! to the host's name servers.

use crate::stream::Stream;
use crate::switch::{ALIASES_MAX, Switch};
use bytes::{Bytes, BytesMut};
use dhow_mesh::{Record, RecordKind, Records};
use domain::base::iana::{Class, Opcode, Rcode};
use domain::base::message_builder::{AnswerBuilder, PushError, StaticCompressor};
use domain::base::{Message, MessageBuilder, Name, Rtype, Serial, Ttl};
use domain::rdata::{A, Aaaa, Cname, Ns, Ptr, Soa, Srv, Txt};
use std::io;
use std::net::IpAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The port of DNS.
pub(crate) const PORT: u16 = 53;
/// How long a pod may keep an answer: endpoints come and go.
const TTL: Ttl = Ttl::from_secs(5);
/// The longest datagram for a client that names no size, and for one that does.
const DATAGRAM_BYTES: usize = 512;
const DATAGRAM_BYTES_MAX: u16 = 1232;
/// How long a connection may be silent.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// How a question came.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Carrier {
    Udp,
    Tcp,
}

/// Answers the questions on a connection until it ends.
pub(crate) async fn serve(switch: Switch, namespace: String, mut stream: Stream) {
    loop {
        let exchange = async {
            let mut question = vec![0; usize::from(stream.read_u16().await?)];
            stream.read_exact(&mut question).await?;
            let answer =
                answer(&switch, &namespace, question.into(), Carrier::Tcp).await.ok_or(io::ErrorKind::InvalidData)?;
            let len = u16::try_from(answer.len()).map_err(io::Error::other)?;
            stream.write_all(&[&len.to_be_bytes()[..], &answer].concat()).await
        };
        if !matches!(tokio::time::timeout(SILENCE_MAX, exchange).await, Ok(Ok(()))) {
            return;
        }
    }
}

/// The answer to a message; `None` if it is no question.
pub(crate) async fn answer(switch: &Switch, namespace: &str, question: Bytes, carrier: Carrier) -> Option<Bytes> {
    let message = Message::from_octets(question.clone()).ok().filter(|message| !message.header().qr())?;
    let Ok(asked) = message.sole_question() else { return Some(format_error(&message)) };
    if message.header().opcode() != Opcode::QUERY {
        return refuse(&message, Rcode::NOTIMP);
    }
    if asked.qclass() != Class::IN {
        return refuse(&message, Rcode::REFUSED);
    }
    match find(switch, namespace, asked.qname().to_string(), asked.qtype()).await {
        Some(found) => encode(&message, &found, &switch.domain(), carrier).ok(),
        None if switch.is_closed() => refuse(&message, Rcode::NXDOMAIN),
        None => {
            match switch.resolver().on_behalf_of(&namespace.into()).forward(question, carrier == Carrier::Tcp).await {
                Some(answer) => Some(answer),
                None => refuse(&message, Rcode::SERVFAIL),
            }
        }
    }
}

/// What the cluster knows of a name.
struct Found {
    exists: bool,
    /// Each with the name that has it.
    records: Vec<(String, Record)>,
}

/// Follows aliases to the records of a name; `None` if the name is not of the cluster.
async fn find(switch: &Switch, namespace: &str, name: String, rtype: Rtype) -> Option<Found> {
    let kind = match rtype {
        Rtype::A | Rtype::AAAA => RecordKind::Address,
        Rtype::SRV => RecordKind::Service,
        Rtype::PTR => RecordKind::Pointer,
        Rtype::NS => RecordKind::NameServer,
        Rtype::TXT => RecordKind::Text,
        _ => RecordKind::Other,
    };
    let mut found = Found { exists: true, records: Vec::new() };
    let mut name = name;
    for _ in 0..ALIASES_MAX {
        let records = match switch.records(&name, kind) {
            Records::Found(records) => records,
            Records::NotFound => {
                found.exists = false;
                return Some(found);
            }
            // The end of a search for a short name. Nobody else has to learn of it.
            Records::NotOurs if found.records.is_empty() && !name.contains('.') => {
                found.exists = false;
                return Some(found);
            }
            Records::NotOurs if found.records.is_empty() => {
                // The node has to see the addresses of an outer Service. Everything else is forwarded, also after a failure.
                let is_outer = switch.tables().is_outer(&name.trim_end_matches('.').to_ascii_lowercase());
                if !is_outer || kind != RecordKind::Address || switch.is_closed() {
                    return None;
                }
                found.records = outside_addresses(switch, namespace, &name).await?;
                break;
            }
            Records::NotOurs => {
                if kind == RecordKind::Address && !switch.is_closed() {
                    found.records.extend(outside_addresses(switch, namespace, &name).await.unwrap_or_default());
                }
                break;
            }
        };
        let alias = records.iter().find_map(|record| match record {
            Record::Alias(alias) => Some(alias.trim_end_matches('.').to_owned()),
            _ => None,
        });
        found.records.extend(records.into_iter().map(|record| (name.clone(), record)));
        match alias {
            Some(alias) if rtype != Rtype::CNAME => name = alias,
            _ => break,
        }
    }
    // Each family is asked for by itself.
    found.records.retain(|(_, record)| match record {
        Record::Address(ip) => ip.is_ipv6() == (rtype == Rtype::AAAA),
        _ => true,
    });
    Some(found)
}

async fn outside_addresses(switch: &Switch, namespace: &str, name: &str) -> Option<Vec<(String, Record)>> {
    let resolver = switch.resolver().on_behalf_of(&namespace.into());
    let ips = resolver.addresses(&format!("{name}.")).await.ok()?;
    Some(switch.accept_answer(name, ips).into_iter().map(|ip| (name.to_owned(), Record::Address(ip))).collect())
}

/// An answer that says only how it went.
fn refuse(question: &Message<Bytes>, rcode: Rcode) -> Option<Bytes> {
    let mut answer = MessageBuilder::new_bytes().start_answer(question, rcode).ok()?;
    answer.header_mut().set_ra(true);
    Some(answer.finish().freeze())
}

/// Builds a FORMERR response. It repeats no questions: with their names decompressed, they can be 40 times as long.
fn format_error(query: &Message<Bytes>) -> Bytes {
    let mut answer = MessageBuilder::new_bytes();
    let header = answer.header_mut();
    header.set_id(query.header().id());
    header.set_opcode(query.header().opcode());
    header.set_rd(query.header().rd());
    header.set_qr(true);
    header.set_ra(true);
    header.set_rcode(Rcode::FORMERR);
    answer.finish().freeze()
}

fn encode(question: &Message<Bytes>, found: &Found, domain: &str, carrier: Carrier) -> Result<Bytes, PushError> {
    let options = question.opt();
    let max = match carrier {
        Carrier::Tcp => usize::from(u16::MAX),
        Carrier::Udp => options.as_ref().map_or(DATAGRAM_BYTES, |opt| {
            usize::from(opt.udp_payload_size().min(DATAGRAM_BYTES_MAX)).max(DATAGRAM_BYTES)
        }),
    };
    let build = |records: &[(String, Record)], truncated: bool| {
        let rcode = if found.exists { Rcode::NOERROR } else { Rcode::NXDOMAIN };
        let target = StaticCompressor::new(BytesMut::new());
        let mut answer = MessageBuilder::from_target(target)?.start_answer(question, rcode)?;
        answer.header_mut().set_aa(true);
        answer.header_mut().set_ra(true);
        answer.header_mut().set_tc(truncated);
        for (owner, record) in records {
            // A name that cannot be one has come from an object; it would spoil the others.
            if let Some(owner) = name(owner) {
                push(&mut answer, &owner, record)?;
            }
        }
        let mut authority = answer.authority();
        if found.records.is_empty()
            && let (Some(zone), Some(server)) = (name(domain), name(&format!("ns.dns.{domain}")))
        {
            let soa = Soa::new(server.clone(), server, Serial(1), TTL, TTL, TTL, TTL);
            authority.push((zone, TTL, soa))?;
        }
        let mut additional = authority.additional();
        if options.is_some() {
            additional.opt(|opt| {
                opt.set_udp_payload_size(DATAGRAM_BYTES_MAX);
                Ok(())
            })?;
        }
        Ok(additional.finish().into_target().freeze())
    };
    let whole = build(&found.records, false)?;
    // The client asks again by TCP then.
    if whole.len() > max { build(&[], true) } else { Ok(whole) }
}

fn push(
    answer: &mut AnswerBuilder<StaticCompressor<BytesMut>>,
    owner: &Name<Bytes>,
    record: &Record,
) -> Result<(), PushError> {
    match record {
        Record::Address(IpAddr::V4(ip)) => answer.push((owner, TTL, A::new(*ip))),
        Record::Address(IpAddr::V6(ip)) => answer.push((owner, TTL, Aaaa::new(*ip))),
        Record::Alias(to) => name(to).map_or(Ok(()), |to| answer.push((owner, TTL, Cname::new(to)))),
        Record::Pointer(to) => name(to).map_or(Ok(()), |to| answer.push((owner, TTL, Ptr::new(to)))),
        Record::NameServer(to) => name(to).map_or(Ok(()), |to| answer.push((owner, TTL, Ns::new(to)))),
        Record::Text(text) => {
            Txt::<Bytes>::build_from_slice(text.as_bytes()).map_or(Ok(()), |text| answer.push((owner, TTL, text)))
        }
        Record::Service { port, target } => {
            name(target).map_or(Ok(()), |target| answer.push((owner, TTL, Srv::new(0, 100, *port, target))))
        }
    }
}

fn name(text: &str) -> Option<Name<Bytes>> {
    text.parse().ok()
}
