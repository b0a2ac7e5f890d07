//! Client sessions in containers: `exec` starts a command in a Pod's sandbox, and `attach` connects to the running
//! program.
//!
//! The terminal size is passed to the program at startup as `COLUMNS` and `LINES`. No guest interface can report a
//! later resize.
//!
//! A session is one stream of [`channels`] that carries the client's input, the program's output and a final `Status`.
//! When the client's side ends, a command gets the end of its input and may finish, because the protocols before
//! version 5 can end the input only by disconnecting. A command with a terminal is terminated, as by a hangup.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use dhow_agent::ContainerRef;
use dhow_agent::k8s::Pod;
use dhow_engine::{Container, Io};
use dhow_quic::channels::{Channel, FINISH_TIMEOUT, read_frame, write_frame};
use dhow_runtime_contract::Exit;
use serde_json::{Value, json};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, DuplexStream, duplex,
};
use tokio::sync::Mutex;

use crate::containers::exec::{self, Command, StartedCommand};
use crate::containers::{Containers, toolbox};
use crate::kubelet::tty::{self, Key, Keys, Line};
use crate::logs::reader::pairs;

/// What waits between the client and the program, in each direction.
const PIPE_BYTES: usize = 64 * 1024;
/// How long a client may take to tell the size of its terminal before its command is started without.
const SIZE_TIMEOUT: Duration = Duration::from_millis(200);
/// How often something is sent to a client even if there is nothing to say. While its program reads no more, nothing
/// that it sends is read, nor its end: only what is sent to it tells that it has left.
const ASK_EVERY: Duration = Duration::from_secs(5);
/// Time for which a client of `attach` still gets output after its input has ended, so that it sees the program's reply.
const DETACH_DELAY: Duration = Duration::from_secs(1);
/// The exit code of a command that its client interrupted: 128 + SIGINT.
const CODE_INTERRUPTED: i32 = 130;

/// What a client wants of a session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SessionRequest {
    pub(crate) command: Vec<String>,
    stdin: bool,
    stdout: bool,
    stderr: bool,
    tty: bool,
}

impl SessionRequest {
    /// From the query of a request.
    pub(crate) fn parse(query: &str) -> Self {
        let mut wanted = Self::default();
        for (key, value) in pairs(query) {
            let flag = matches!(value.as_str(), "true" | "1");
            match key.as_str() {
                "command" => wanted.command.push(value),
                "stdin" => wanted.stdin = flag,
                "stdout" => wanted.stdout = flag,
                "stderr" => wanted.stderr = flag,
                "tty" => wanted.tty = flag,
                _ => {}
            }
        }
        wanted
    }

    /// Whether the client wants to type.
    pub(crate) fn reads(&self) -> bool {
        self.stdin
    }
}

/// Runs a command for a client, to the end of either.
pub(crate) async fn exec(
    containers: &Containers,
    at: &ContainerRef,
    pod: &Pod,
    wanted: SessionRequest,
    stream: impl AsyncRead + AsyncWrite + Send,
) -> io::Result<()> {
    let (stdin, guest_stdin) = duplex(PIPE_BYTES);
    let (guest_stdout, stdout) = duplex(PIPE_BYTES);
    let (guest_stderr, stderr) = duplex(PIPE_BYTES);
    let io = Io::Streams {
        stdin: wanted.stdin.then(|| Box::new(guest_stdin) as _),
        stdout: Box::new(guest_stdout),
        stderr: Box::new(guest_stderr),
        tty: wanted.tty,
    };
    let (reader, writer) = tokio::io::split(Box::pin(stream));
    let mut reader = BufReader::new(reader);
    let client = Client::new(wanted.clone(), writer);
    let env = if wanted.tty { terminal(&mut reader).await? } else { Vec::new() };
    let command = Command { words: wanted.command, io, env };
    let StartedCommand { container, is_toolbox, substitution } = match exec::start(containers, at, pod, command).await {
        Ok(started) => started,
        Err(why) => return client.end(failure(format!("failed to exec in container: {why}"))).await,
    };
    let ended = async {
        if let Some(substitution) = substitution {
            client.pass_on(Channel::Stderr, format!("dhow: {substitution}\n").as_bytes()).await?;
        }
        let out = client.pass_on(Channel::Stdout, stdout);
        let err = client.pass_on(Channel::Stderr, stderr);
        let (out, err, exit) = tokio::join!(out, err, container.0.wait());
        out.and(err).map(|()| exit)
    };
    let telling = async {
        if is_toolbox {
            toolbox::keep_publishing(containers, at).await;
        }
        std::future::pending::<Infallible>().await
    };
    let exit = tokio::select! {
        exit = ended => exit?,
        never = telling => match never {},
        left = client.feed_command(reader, stdin, keys(is_toolbox)) => match left? {
            Left::Gone | Left::Detached => return Ok(()),
            Left::Interrupted => return client.end(terminated(CODE_INTERRUPTED)).await,
        },
    };
    client.end(status_of(&exit)).await
}

/// Who acts on the keys of a terminal.
fn keys(is_toolbox: bool) -> Keys {
    if is_toolbox { Keys::Program } else { Keys::Session }
}

/// What a program is told of its terminal. Clients tell its size first of all; one that does not is not waited for.
async fn terminal(reader: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Vec<(String, String)>> {
    let mut env = vec![("TERM".to_owned(), "xterm".to_owned())];
    // Looking does not consume: only what begins with a whole frame's first byte is read.
    let begun = tokio::time::timeout(SIZE_TIMEOUT, reader.fill_buf()).await;
    let Some(Ok([first, ..])) = begun.ok() else { return Ok(env) };
    if *first != Channel::Resize as u8 {
        return Ok(env);
    }
    let Some((_, bytes)) = read_frame(reader).await? else { return Ok(env) };
    let size: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    for (field, name) in [("Width", "COLUMNS"), ("Height", "LINES")] {
        if let Some(value) = size[field].as_u64().filter(|value| (1..=u64::from(u16::MAX)).contains(value)) {
            env.push((name.to_owned(), value.to_string()));
        }
    }
    Ok(env)
}

/// The container that a client attaches to.
pub(crate) struct AttachTarget<'a> {
    pub(crate) container: &'a Container,
    /// Whether it is the toolbox, which hears a terminal's keys as bytes.
    pub(crate) is_toolbox: bool,
    /// Whether its standard input ends with that of its first client (`stdinOnce`). Else it stays open for the next one.
    pub(crate) stdin_once: bool,
}

/// Joins a client to the program that runs, to the end of either.
pub(crate) async fn attach(
    AttachTarget { container, is_toolbox, stdin_once }: AttachTarget<'_>,
    wanted: SessionRequest,
    stream: impl AsyncRead + AsyncWrite + Send,
) -> io::Result<()> {
    let (guest_stdout, stdout) = duplex(PIPE_BYTES);
    let (guest_stderr, stderr) = duplex(PIPE_BYTES);
    let (reader, writer) = tokio::io::split(Box::pin(stream));
    let client = Client::new(wanted, writer);
    let ended = async {
        let attached = container.attach(Box::new(guest_stdout), Box::new(guest_stderr));
        let out = client.pass_on(Channel::Stdout, stdout);
        let err = client.pass_on(Channel::Stderr, stderr);
        let (attached, out, err) = tokio::join!(attached, out, err);
        out.and(err)?;
        Ok::<_, io::Error>(match attached {
            // How the program ended is told by its pod's status. It is not what was asked for here.
            Ok(()) => success(),
            Err(why) => failure(format!("the session was terminated: {why}")),
        })
    };
    let status = tokio::select! {
        status = ended => status?,
        // The program goes on without its client.
        left = client.feed(reader, Stdin::Container { container, once: stdin_once }, keys(is_toolbox)) => match left? {
            Left::Detached => success(),
            Left::Gone | Left::Interrupted => return Ok(()),
        },
    };
    client.end(status).await
}

/// Where what a client types goes.
enum Stdin<'a> {
    Pipe(Option<DuplexStream>),
    Container { container: &'a Container, once: bool },
}

impl Stdin<'_> {
    /// A program that reads no more, or has ended, is no fault of the session.
    async fn put(&mut self, bytes: &[u8]) {
        let written = match self {
            Stdin::Pipe(Some(pipe)) => pipe.write_all(bytes).await,
            Stdin::Pipe(None) => Ok(()),
            Stdin::Container { container, .. } => container.write_stdin(bytes).await,
        };
        if let Err(error) = written {
            tracing::trace!(%error, "writing to the program's stdin failed");
        }
    }

    async fn end(&mut self) {
        match self {
            Stdin::Pipe(pipe) => drop(pipe.take()),
            Stdin::Container { container, .. } => container.close_stdin().await,
        }
    }
}

/// Why a client types no more.
enum Left {
    /// It has closed its stream.
    Gone,
    /// Its input has ended, and the container's input stays open for the next client.
    Detached,
    /// It typed `^C`.
    Interrupted,
}

/// The client's end of a session.
struct Client<W> {
    wanted: SessionRequest,
    /// Shared by the outputs, which write whole frames.
    writer: Mutex<W>,
}

impl<W: AsyncWrite + Unpin> Client<W> {
    fn new(wanted: SessionRequest, writer: W) -> Self {
        Self { wanted, writer: Mutex::new(writer) }
    }

    async fn send(&self, channel: Channel, bytes: &[u8]) -> io::Result<()> {
        write_frame(&mut *self.writer.lock().await, channel, bytes).await
    }

    /// Passes on what the program says. A terminal has one screen, and wants to be told to go to the line's begin.
    async fn pass_on(&self, channel: Channel, mut from: impl AsyncRead + Unpin) -> io::Result<()> {
        let wants = if channel == Channel::Stdout { self.wanted.stdout } else { self.wanted.stderr };
        let (wants, channel) = if self.wanted.tty { (self.wanted.stdout, Channel::Stdout) } else { (wants, channel) };
        let mut buffer = vec![0; PIPE_BYTES];
        loop {
            let count = match tokio::time::timeout(ASK_EVERY, from.read(&mut buffer)).await {
                Ok(Ok(0)) => return Ok(()),
                Ok(count) => count?,
                // An empty frame.
                Err(_) => 0,
            };
            match (wants, self.wanted.tty) {
                // It is taken from the program all the same: it must not wait for nobody.
                (false, _) => {}
                (true, false) => self.send(channel, &buffer[..count]).await?,
                (true, true) => self.send(channel, &tty::to_screen(&buffer[..count])).await?,
            }
        }
    }

    /// Feeds a command, and returns when the command is to be terminated.
    async fn feed_command(&self, from: impl AsyncRead + Unpin, stdin: DuplexStream, keys: Keys) -> io::Result<Left> {
        let left = self.feed(from, Stdin::Pipe(Some(stdin)), keys).await?;
        if !self.wanted.tty {
            tokio::time::sleep(FINISH_TIMEOUT).await;
        }
        Ok(left)
    }

    /// Passes on what the client types, until it is gone.
    async fn feed(&self, mut from: impl AsyncRead + Unpin, mut to: Stdin<'_>, keys: Keys) -> io::Result<Left> {
        let mut line = Line::default();
        while let Some((channel, bytes)) = read_frame(&mut from).await? {
            match channel {
                Channel::Stdin if !self.wanted.stdin => {}
                Channel::Stdin if self.wanted.tty => {
                    let typed = line.take(&bytes, keys);
                    self.send(Channel::Stdout, &typed.echo).await?;
                    to.put(&typed.lines).await;
                    match typed.key {
                        Some(Key::Interrupt) => return Ok(Left::Interrupted),
                        Some(Key::End) => to.end().await,
                        None => {}
                    }
                }
                Channel::Stdin => to.put(&bytes).await,
                Channel::Close if self.wanted.stdin && bytes.as_ref() == [Channel::Stdin as u8] => {
                    if matches!(to, Stdin::Container { once: false, .. }) {
                        tokio::time::sleep(DETACH_DELAY).await;
                        return Ok(Left::Detached);
                    }
                    to.end().await;
                }
                // No interface of a guest tells that the size of a terminal has changed.
                _ => {}
            }
        }
        Ok(Left::Gone)
    }

    /// Says how it went. The stream ends with it.
    async fn end(&self, status: Value) -> io::Result<()> {
        self.send(Channel::Error, status.to_string().as_bytes()).await?;
        self.writer.lock().await.shutdown().await
    }
}

/// What clients expect at the end: `kubectl` takes its own exit code from it.
fn status_of(exit: &Exit) -> Value {
    match exit.code {
        0 => success(),
        code => terminated(code),
    }
}

fn success() -> Value {
    json!({"metadata": {}, "status": "Success"})
}

fn terminated(code: i32) -> Value {
    json!({
        "metadata": {}, "status": "Failure", "reason": "NonZeroExitCode",
        "message": format!("command terminated with non-zero exit code: exit status {code}"),
        "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
    })
}

fn failure(message: String) -> Value {
    json!({"metadata": {}, "status": "Failure", "reason": "InternalError", "code": 500, "message": message})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(query: &str) -> SessionRequest {
        SessionRequest::parse(query)
    }

    #[test]
    fn what_is_wanted_comes_from_the_query() {
        let found = wanted("command=ls&command=-l%20a&stdin=true&stdout=1&tty=false");
        let expected = SessionRequest {
            command: vec!["ls".into(), "-l a".into()],
            stdin: true,
            stdout: true,
            ..SessionRequest::default()
        };
        assert_eq!(found, expected);
    }

    #[tokio::test]
    async fn what_is_typed_reaches_the_program_and_its_end_too() {
        let (guest, typed) = duplex(1024);
        let client = Client::new(wanted("stdin=true&stdout=true"), Vec::new());
        let mut sent = Vec::new();
        for (channel, bytes) in [(Channel::Stdin, &b"one"[..]), (Channel::Resize, b"{}"), (Channel::Close, &[0])] {
            write_frame(&mut sent, channel, bytes).await.unwrap();
        }
        assert!(matches!(
            client.feed(sent.as_slice(), Stdin::Pipe(Some(typed)), Keys::Session).await.unwrap(),
            Left::Gone
        ));
        let mut heard = String::new();
        let mut guest = guest;
        guest.read_to_string(&mut heard).await.unwrap();
        assert_eq!(heard, "one");
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_without_a_terminal_may_finish_after_its_client_disconnects() {
        for (query, expected) in [("stdin=true", FINISH_TIMEOUT), ("stdin=true&tty=true", Duration::ZERO)] {
            let (mut guest, stdin) = duplex(1024);
            let client = Client::new(wanted(query), Vec::new());
            let mut sent = Vec::new();
            write_frame(&mut sent, Channel::Stdin, b"one\n").await.unwrap();
            let began = tokio::time::Instant::now();
            let read = async {
                let mut input = String::new();
                guest.read_to_string(&mut input).await.unwrap();
                assert_eq!((input.as_str(), began.elapsed()), ("one\n", Duration::ZERO), "{query}");
            };
            let (left, ()) = tokio::join!(client.feed_command(sent.as_slice(), stdin, Keys::Session), read);
            assert!(matches!(left, Ok(Left::Gone)));
            assert_eq!(began.elapsed(), expected, "{query}");
        }
    }

    #[tokio::test]
    async fn a_program_is_told_the_size_of_its_terminal_if_that_comes_first() {
        for (channel, bytes, expected) in [
            (Channel::Resize, &br#"{"Width":120,"Height":40}"#[..], "TERM=xterm COLUMNS=120 LINES=40"),
            (Channel::Resize, b"nonsense", "TERM=xterm"),
            (Channel::Stdin, b"typed", "TERM=xterm"),
        ] {
            let mut sent = Vec::new();
            write_frame(&mut sent, channel, bytes).await.unwrap();
            write_frame(&mut sent, Channel::Stdin, b"after").await.unwrap();
            let mut reader = BufReader::new(sent.as_slice());
            let env = terminal(&mut reader).await.unwrap();
            let env: Vec<_> = env.iter().map(|(name, value)| format!("{name}={value}")).collect();
            assert_eq!(env.join(" "), expected);
            let next = read_frame(&mut reader).await.unwrap().unwrap();
            let expected = if channel == Channel::Stdin { &b"typed"[..] } else { b"after" };
            assert_eq!(next.1.as_ref(), expected, "nothing is lost");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_leaves_is_missed_by_a_program_that_neither_reads_nor_speaks() {
        let (_guest, typed) = duplex(1);
        let (_program, out) = duplex(1);
        let (here, mut there) = duplex(1024);
        write_frame(&mut there, Channel::Stdin, b"more than the program takes").await.unwrap();
        let (reader, writer) = tokio::io::split(here);
        let client = Client::new(wanted("stdin=true&stdout=true"), writer);
        let leave = async {
            // It hears that it is still listened to, and goes.
            assert_eq!(read_frame(&mut there).await.unwrap(), Some((Channel::Stdout, Default::default())));
            drop(there);
            std::future::pending::<Infallible>().await
        };
        let left = tokio::select! {
            left = client.pass_on(Channel::Stdout, out) => left,
            _left = client.feed(reader, Stdin::Pipe(Some(typed)), Keys::Session) => panic!("it has more to give"),
            never = leave => match never {},
        };
        assert!(left.is_err());
    }

    #[tokio::test]
    async fn a_terminal_echoes_and_has_one_screen() {
        let (mut guest, typed) = duplex(1024);
        let client = Client::new(wanted("stdin=true&stdout=true&tty=true"), Vec::new());
        let mut sent = Vec::new();
        for bytes in [&b"hx\x7fi\r"[..], b"\x03late"] {
            write_frame(&mut sent, Channel::Stdin, bytes).await.unwrap();
        }
        assert!(matches!(
            client.feed(sent.as_slice(), Stdin::Pipe(Some(typed)), Keys::Session).await.unwrap(),
            Left::Interrupted
        ));
        let mut heard = String::new();
        guest.read_to_string(&mut heard).await.unwrap();
        assert_eq!(heard, "hi\n");
        let (mut program, err) = duplex(64);
        program.write_all(b"oh\nno").await.unwrap();
        drop(program);
        client.pass_on(Channel::Stderr, err).await.unwrap();
        let written = client.writer.into_inner();
        let mut reader = written.as_slice();
        let mut screen = String::new();
        while let Some((channel, bytes)) = read_frame(&mut reader).await.unwrap() {
            assert_eq!(channel, Channel::Stdout);
            screen.push_str(std::str::from_utf8(&bytes).unwrap());
        }
        assert_eq!(screen, "hx\x08 \x08i\r\n^C\r\noh\r\nno");
    }
}
