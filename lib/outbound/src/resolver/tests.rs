//! Tests of the resolver.

use super::*;
use domain::base::iana::Rcode;
use domain::base::{Message, MessageBuilder, Name, Rtype, Serial, Ttl};
use domain::rdata::{A, Aaaa, Cname, Soa};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UdpSocket};
use tokio::task::JoinSet;

/// A name server on the loopback that notes what it is asked.
struct Server {
    addr: SocketAddr,
    asked: Arc<Mutex<Vec<String>>>,
    _tasks: JoinSet<()>,
}

impl Server {
    /// One that knows the names in [`reply`].
    async fn start() -> Server {
        let (tcp, udp) = loop {
            let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
            if let Ok(udp) = UdpSocket::bind(tcp.local_addr().unwrap()).await {
                break (tcp, udp);
            }
        };
        let (addr, asked, mut tasks) =
            (udp.local_addr().unwrap(), Arc::<Mutex<Vec<String>>>::default(), JoinSet::new());
        let noted = asked.clone();
        tasks.spawn(async move {
            let mut buffer = [0; 512];
            loop {
                let (len, from) = udp.recv_from(&mut buffer).await.unwrap();
                let question = Message::from_octets(Bytes::copy_from_slice(&buffer[..len])).unwrap();
                let name = question.first_question().unwrap().qname().to_string();
                noted.lock().push(name.clone());
                if name == "forged.example" {
                    let mut forged = reply(&question, false);
                    forged[0] ^= 1;
                    udp.send_to(&forged, from).await.unwrap();
                }
                udp.send_to(&reply(&question, false), from).await.unwrap();
            }
        });
        tasks.spawn(async move {
            loop {
                let (mut stream, _) = tcp.accept().await.unwrap();
                let mut question = vec![0; usize::from(stream.read_u16().await.unwrap())];
                stream.read_exact(&mut question).await.unwrap();
                let answer = reply(&Message::from_octets(Bytes::from(question)).unwrap(), true);
                stream.write_u16(answer.len() as u16).await.unwrap();
                stream.write_all(&answer).await.unwrap();
            }
        });
        Server { addr, asked, _tasks: tasks }
    }

    fn count(&self, name: &str) -> usize {
        self.asked.lock().iter().filter(|asked| *asked == name).count()
    }
}

fn reply(question: &Message<Bytes>, tcp: bool) -> Vec<u8> {
    let asked = question.first_question().unwrap();
    let (name, v6) = (asked.qname().to_string(), asked.qtype() == Rtype::AAAA);
    let named = |text: &str| text.parse::<Name<Bytes>>().unwrap();
    let rcode = match name.as_str() {
        "broken.example" => Rcode::SERVFAIL,
        "one.example" | "both.example" | "alias.example" | "big.example" | "forged.example" | "git.corp.example" => {
            Rcode::NOERROR
        }
        _ => Rcode::NXDOMAIN,
    };
    let mut answer = MessageBuilder::new_bytes().start_answer(question, rcode).unwrap();
    answer.header_mut().set_ra(true);
    let truncated = name == "big.example" && !tcp;
    answer.header_mut().set_tc(truncated);
    let owner = if name == "alias.example" { "one.example" } else { name.as_str() };
    if rcode == Rcode::NOERROR && !truncated {
        if owner != name {
            answer.push((named(&name), 60, Cname::new(named(owner)))).unwrap();
        }
        if !v6 {
            answer
                .push((named(owner), if name == "forged.example" { 0 } else { 60 }, A::from_octets(192, 0, 2, 1)))
                .unwrap();
        } else if name == "both.example" {
            answer.push((named(owner), 60, Aaaa::new("2001:db8::1".parse().unwrap()))).unwrap();
        }
    }
    let mut authority = answer.authority();
    let ttl = Ttl::from_secs(60);
    let soa = Soa::new(named("ns.example"), named("root.example"), Serial(1), ttl, ttl, ttl, ttl);
    authority.push((named("example"), 60, soa)).unwrap();
    authority.finish().to_vec()
}

fn settings(servers: &[SocketAddr]) -> Settings {
    Settings {
        servers: servers.to_vec(),
        search: vec!["corp.example".into()],
        timeout: Duration::from_millis(300),
        hosts: Settings::parse("", "192.0.2.7 Nas nas.home").hosts,
        ..Settings::default()
    }
}

#[tokio::test]
async fn names_are_found_where_the_machine_finds_them() {
    let server = Server::start().await;
    let resolver = Resolver::new(settings(&[server.addr]));
    let missing = |name: &str| Err(LookupError::NotFound(name.to_owned()));
    for (name, expected) in [
        ("one.example", Ok(&["192.0.2.1"][..])),
        ("ONE.example.", Ok(&["192.0.2.1"])),
        ("alias.example", Ok(&["192.0.2.1"])),
        ("big.example", Ok(&["192.0.2.1"])),
        ("forged.example", Ok(&["192.0.2.1"])),
        ("nas", Ok(&["192.0.2.7"])),
        ("git", Ok(&["192.0.2.1"])),
        ("git.", missing("git.")),
        ("nobody.example", missing("nobody.example")),
        ("broken.example", Err(LookupError::Unanswered("broken.example".to_owned()))),
        ("192.0.2.3", Ok(&["192.0.2.3"])),
        ("localhost", Ok(&["127.0.0.1", "::1"])),
        ("not a name", missing("not a name")),
        ("", missing("")),
        (&"x".repeat(300), missing(&"x".repeat(300))),
    ] {
        let expected = expected.map(|ips| ips.iter().map(|ip| ip.parse().unwrap()).collect::<Vec<IpAddr>>());
        assert_eq!(resolver.addresses(name).await, expected, "{name}");
    }
    let mut both = resolver.addresses("both.example").await.unwrap();
    both.sort();
    assert_eq!(both, ["192.0.2.1", "2001:db8::1"].map(|ip| ip.parse::<IpAddr>().unwrap()));
}

#[tokio::test]
async fn a_single_word_of_a_pod_stays_in_the_domains() {
    let server = Server::start().await;
    let resolver = Resolver::new(settings(&[server.addr]));
    assert!(resolver.addresses_in_domains("git").await.is_ok());
    assert!(resolver.addresses_in_domains("secret").await.is_err());
    assert_eq!((server.count("secret.corp.example"), server.count("secret")), (2, 0));
    assert!(resolver.addresses_in_domains("one.example").await.is_ok());
}

#[tokio::test]
async fn answers_are_kept_as_long_as_they_hold() {
    let server = Server::start().await;
    let resolver = Resolver::new(settings(&[server.addr]));
    for _ in 0..3 {
        let (asked, name) = (resolver.clone(), "one.example".to_owned());
        tokio::spawn(async move { asked.addresses(&name).await }).await.unwrap().unwrap();
        resolver.addresses("nobody.example.").await.unwrap_err();
        resolver.addresses("forged.example").await.unwrap();
    }
    // Both families each time; the last one holds for no time at all, but there are no addresses of IPv6 for a while.
    assert_eq!(["one.example", "nobody.example", "forged.example"].map(|name| server.count(name)), [2, 2, 4]);
}

#[tokio::test]
async fn other_questions_are_passed_on_as_they_are() {
    let (server, silent) = (Server::start().await, std::net::UdpSocket::bind("127.0.0.1:0").unwrap());
    let resolver = Resolver::new(settings(&[silent.local_addr().unwrap(), server.addr]));
    for (name, tcp, expected) in [
        ("one.example", false, Some((Rcode::NOERROR, false))),
        ("nobody.example", false, Some((Rcode::NXDOMAIN, false))),
        ("big.example", false, Some((Rcode::NOERROR, true))),
        ("big.example", true, Some((Rcode::NOERROR, false))),
        ("broken.example", false, None),
    ] {
        let mut question = MessageBuilder::new_bytes();
        question.header_mut().set_id(77);
        let mut question = question.question();
        question.push((name.parse::<Name<Bytes>>().unwrap(), Rtype::A)).unwrap();
        let question = question.into_message();
        let answer = resolver.forward(question.clone().into_octets(), tcp).await;
        let answer = answer.map(|answer| Message::from_octets(answer).unwrap());
        assert!(answer.as_ref().is_none_or(|answer| answer.is_answer(&question)), "{name}");
        assert_eq!(answer.map(|answer| (answer.header().rcode(), answer.header().tc())), expected, "{name}");
    }
    assert!(resolver.forward(Bytes::from_static(b"?"), false).await.is_none());
}

#[tokio::test]
async fn a_silent_server_is_passed_over() {
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    silent.set_nonblocking(true).unwrap();
    let server = Server::start().await;
    let resolver = Resolver::new(settings(&[silent.local_addr().unwrap(), server.addr]));
    assert!(resolver.addresses("one.example").await.is_ok());
    assert!(matches!(resolver.addresses("nobody.example.").await, Err(LookupError::NotFound(_))));
    // The one that answers is asked first from now on.
    while silent.recv(&mut [0; 512]).is_ok() {}
    assert!(resolver.addresses("both.example").await.is_ok());
    assert!(silent.recv(&mut [0; 512]).is_err());
    let alone = Resolver::new(settings(&[silent.local_addr().unwrap()]));
    assert!(matches!(alone.addresses("one.example.").await, Err(LookupError::Unanswered(_))));
}
