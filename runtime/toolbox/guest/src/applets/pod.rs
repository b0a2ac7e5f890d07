//! `ps` and `top`: the containers of the pod; `netstat`: its sockets; `df` and `mount`: the volumes and directories of this one. A sandbox cannot see beyond itself; what is shown is
//! what the node writes into files for as long as a command of the toolbox runs.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::list::human;
use super::{Cx, Fail, Options, Outcome, number};
use crate::platform;

/// Where the node writes.
const CONTAINERS: &str = "/run/dhow/containers";
const VOLUMES: &str = "/run/dhow/volumes";
const SOCKETS: &str = "/run/dhow/sockets";
/// What a container may use, in the files of Linux' control groups.
const LIMITS: &str = "/sys/fs/cgroup";
/// How long the first look lasts; the node writes each second.
const FIRST: Duration = Duration::from_millis(1_200);

/// One container: `NAME⇥STATE⇥CPU milliseconds⇥memory bytes⇥COMMAND`.
struct Container {
    name: String,
    state: String,
    cpu_ms: u64,
    memory: u64,
    command: String,
}

fn told(cx: &Cx, file: &str) -> Result<String, Fail> {
    let none = |_| Fail::Say("the node tells nothing of the pod here; use kubectl exec".to_owned());
    Ok(String::from_utf8_lossy(&cx.read(file).map_err(none)?).into_owned())
}

fn read(cx: &Cx) -> Result<Vec<Container>, Fail> {
    let text = told(cx, CONTAINERS)?;
    let parse = |line: &str| {
        let mut fields = line.split('\t');
        let mut next = || fields.next().unwrap_or_default().to_owned();
        let (name, state, cpu, memory, command) = (next(), next(), next(), next(), next());
        let number = |text: String| text.parse().unwrap_or(0);
        Container { name, state, cpu_ms: number(cpu), memory: number(memory), command }
    };
    Ok(text.lines().map(parse).collect())
}

pub(super) fn ps(cx: &mut Cx, _args: &[String]) -> Outcome {
    let containers = read(cx)?;
    let width = containers.iter().map(|c| c.name.len()).max().unwrap_or(0).max(9);
    cx.line(&format!("{:width$} {:8} {:>8} {:>8} COMMAND", "CONTAINER", "STATE", "TIME", "MEMORY"))?;
    for c in containers {
        let time = format!("{}:{:02}", c.cpu_ms / 60_000, c.cpu_ms / 1000 % 60);
        cx.line(&format!("{:width$} {:8} {time:>8} {:>8} {}", c.name, c.state, human(c.memory), c.command))?;
    }
    Ok(0)
}

/// What each container has used until now.
fn sample(cx: &Cx) -> Result<BTreeMap<String, (u64, Instant)>, Fail> {
    Ok(read(cx)?.into_iter().map(|c| (c.name, (c.cpu_ms, Instant::now()))).collect())
}

pub(super) fn top(cx: &mut Cx, args: &[String]) -> Outcome {
    let options = Options::read(args, "bn:d:", &[])?;
    let every = Duration::try_from_secs_f64(options.value('d').map_or(Ok(2.0), number::<f64>)?);
    let every = every.map_err(|_| Fail::Say("invalid time".to_owned()))?.max(Duration::from_secs(1));
    let screen = cx.stdin.is_terminal() && !options.has('b');
    let rounds = options.value('n').map_or(Ok(if screen { u64::MAX } else { 1 }), number)?;
    let mut before = sample(cx)?;
    for round in 0..rounds {
        // What is shown is a rate: the first one is over a short while, so that nobody waits long.
        platform::sleep(if round == 0 { FIRST } else { every })?;
        let containers = read(cx)?;
        if screen {
            use std::io::Write as _;
            write!(cx.stdout, "\x1b[H\x1b[J")?;
        }
        let width = containers.iter().map(|c| c.name.len()).max().unwrap_or(0).max(9);
        cx.line(&format!("{:width$} {:8} {:>7} {:>8} COMMAND", "CONTAINER", "STATE", "CPU(m)", "MEMORY"))?;
        for c in containers {
            let (used, over) = match before.get(&c.name) {
                Some((cpu, at)) => (c.cpu_ms.saturating_sub(*cpu), at.elapsed().as_millis()),
                None => (0, 1),
            };
            let cpu = u128::from(used) * 1000 / over.max(1);
            cx.line(&format!("{:width$} {:8} {cpu:>7} {:>8} {}", c.name, c.state, human(c.memory), c.command))?;
            before.insert(c.name, (c.cpu_ms, Instant::now()));
        }
        platform::flush();
    }
    Ok(0)
}

/// Lists the listening sockets of the Pod. The node does not report connections.
pub(super) fn netstat(cx: &mut Cx, args: &[String]) -> Outcome {
    let long = [("all", 'a'), ("listening", 'l'), ("numeric", 'n'), ("tcp", 't'), ("udp", 'u')];
    let options = Options::read(args, "alntupW", &long)?;
    if !options.has('a') && !options.has('l') {
        return Err(Fail::Say("only listening sockets can be shown; use -l".to_owned()));
    }
    for line in socket_table(&told(cx, SOCKETS)?, &options) {
        cx.line(&line)?;
    }
    Ok(0)
}

fn socket_table(sockets: &str, options: &Options) -> Vec<String> {
    let row = |[protocol, queue_in, queue_out, local, foreign, state]: [&str; 6]| {
        let row = format!("{protocol:5} {queue_in:>6} {queue_out:>6} {local:23} {foreign:23} {state}");
        row.trim_end().to_owned()
    };
    let rows = sockets.lines().filter_map(|line| {
        let (protocol, address) = line.split_once('\t')?;
        let address: SocketAddr = address.parse().ok()?;
        let (own, other, state) = if protocol == "tcp" { ('t', 'u', "LISTEN") } else { ('u', 't', "") };
        let (local, foreign) =
            (format!("{}:{}", address.ip(), address.port()), if address.is_ipv4() { "0.0.0.0:*" } else { ":::*" });
        (options.has(own) || !options.has(other)).then(|| row([protocol, "-", "-", &local, foreign, state]))
    });
    let head = row(["Proto", "Recv-Q", "Send-Q", "Local Address", "Foreign Address", "State"]);
    ["Active Internet connections (only servers)".to_owned(), head].into_iter().chain(rows).collect()
}

/// One volume: `PATH⇥NAME⇥bytes in all⇥bytes that are free`.
struct Volume<'a> {
    path: &'a str,
    name: &'a str,
    size: u64,
    free: u64,
}

impl<'a> Volume<'a> {
    fn of(line: &'a str) -> Option<Self> {
        let mut fields = line.split('\t');
        let (path, name) = (fields.next()?, fields.next()?);
        let mut number = || fields.next()?.parse().ok();
        Some(Self { path, name, size: number()?, free: number()? })
    }

    /// Whether a file with this path is in it, unless another volume is mounted there.
    fn covers(&self, path: &str) -> bool {
        let rest = path.strip_prefix(self.path.trim_end_matches('/'));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

pub(super) fn df(cx: &mut Cx, args: &[String]) -> Outcome {
    let options = Options::read(args, "hkPa", &[("human-readable", 'h')])?;
    let text = told(cx, VOLUMES)?;
    let volumes: Vec<Volume<'_>> = text.lines().filter_map(Volume::of).collect();
    let of = |path: &String| {
        let full = cx.path(path);
        let above = volumes.iter().filter(|volume| volume.covers(&full)).max_by_key(|volume| volume.path.len());
        above.ok_or_else(|| Fail::Say(format!("{path}: it lies in no volume of the pod")))
    };
    let shown = match &options.rest[..] {
        [] => volumes.iter().collect(),
        paths => paths.iter().map(of).collect::<Result<Vec<_>, _>>()?,
    };
    for line in table(&shown, options.has('h')) {
        cx.line(&line)?;
    }
    Ok(0)
}

/// Lists the directories that the program was given.
pub(super) fn mount(cx: &mut Cx, args: &[String]) -> Outcome {
    let options = Options::read(args, "t:", &[("types", 't')])?;
    if !options.rest.is_empty() {
        return Err(Fail::Say("the pod's spec says what is mounted; this only lists it".to_owned()));
    }
    for path in platform::mounts() {
        let kind = if path == LIMITS { "cgroup2" } else { "wasi" };
        if options.value('t').is_none_or(|wanted| wanted == kind) {
            cx.line(&format!("{kind} on {path} type {kind}"))?;
        }
    }
    Ok(0)
}

fn table(volumes: &[&Volume<'_>], in_few_letters: bool) -> Vec<String> {
    let size = |bytes: u64| if in_few_letters { human(bytes) } else { bytes.div_ceil(1024).to_string() };
    let width = volumes.iter().map(|volume| volume.name.len()).max().unwrap_or(0).max(10);
    let unit = if in_few_letters { "Size" } else { "1K-blocks" };
    let head = format!("{:width$} {unit:>10} {:>10} {:>10} Use% Mounted on", "Filesystem", "Used", "Available");
    let lines = volumes.iter().map(|Volume { path, name, size: all, free }| {
        let used = all.saturating_sub(*free);
        let percent = (u128::from(used) * 100).div_ceil(u128::from(*all).max(1));
        format!("{name:width$} {:>10} {:>10} {:>10} {percent:>3}% {path}", size(*all), size(used), size(*free))
    });
    std::iter::once(head).chain(lines).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sockets_are_filtered_by_protocol() {
        let tcp = "tcp        -      - 127.0.0.1:80            0.0.0.0:*               LISTEN";
        let udp = "udp        -      - :::53                   :::*";
        for (flags, expected) in [("-l", &[tcp, udp][..]), ("-lt", &[tcp]), ("-lu", &[udp]), ("-ltu", &[tcp, udp])] {
            let options = Options::read(&[flags.to_owned()], "ltu", &[]).unwrap();
            assert_eq!(socket_table("tcp\t127.0.0.1:80\nudp\t[::]:53\nbroken\n", &options)[2..], *expected, "{flags}");
        }
    }

    #[test]
    fn volumes_are_shown_as_file_systems() {
        let text = "/data\tdata\t1048576\t262144\n/data/deep\ta-long-name\t0\t0\nhalf\ta line\n";
        let volumes: Vec<_> = text.lines().filter_map(Volume::of).collect();
        let lines = [
            "Filesystem   1K-blocks       Used  Available Use% Mounted on",
            "data              1024        768        256  75% /data",
            "a-long-name          0          0          0   0% /data/deep",
        ];
        assert_eq!(table(&volumes.iter().collect::<Vec<_>>(), false), lines);
        assert_eq!(table(&[&volumes[0]], true)[1], "data             1.0M     768.0K     256.0K  75% /data");
        for (path, covers) in [("/data", true), ("/data/x", true), ("/database", false), ("/", false)] {
            assert_eq!(volumes[0].covers(path), covers, "{path}");
        }
    }
}
