//! Connects the standard streams of a container to logs, buffers or streams.

use std::sync::Arc;

use dhow_runtime_contract::LogConfig;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};

use crate::io::input::Input;
use crate::io::logs::LogWriter;
use crate::io::output::{BUFFER_BYTES_MAX, Capture, Sink};
use crate::io::pipe::BytePipe;
use crate::io::tee::Tee;

/// Where a container's output goes to and its input comes from.
pub enum Io {
    /// Lines to a log file, and to those who attach; input from those, if the specification says so.
    Log(LogConfig),
    /// The first bytes of both outputs into memory; no input. For probes.
    Capture {
        /// How many bytes are kept; the rest is dropped.
        max_bytes: usize,
    },
    /// Streams of the caller's, for an interactive command.
    Streams {
        /// What the guest reads; `None` is an input at its end.
        stdin: Option<Box<dyn AsyncRead + Send + Unpin>>,
        /// What gets the guest's stdout.
        stdout: Box<dyn AsyncWrite + Send + Unpin>,
        /// What gets the guest's stderr.
        stderr: Box<dyn AsyncWrite + Send + Unpin>,
        /// Whether the guest is told that these are a terminal.
        tty: bool,
    },
}

/// Stdin before the guest's runtime is there to read it.
pub(super) struct InputSource {
    reader: Option<Box<dyn AsyncRead + Send + Unpin>>,
    tty: bool,
}

impl InputSource {
    pub(super) fn open(self) -> Input {
        match self.reader {
            Some(reader) => Input::stream(reader, self.tty),
            None => Input::empty(),
        }
    }
}

pub(super) type Pump = (Arc<BytePipe>, Box<dyn AsyncWrite + Send + Unpin>);

/// The endpoints of a container's input and output.
pub(super) struct StdioEnds {
    pub(super) sink: Sink,
    pub(super) input: InputSource,
    pub(super) pumps: Vec<Pump>,
    pub(super) capture: Option<Arc<Capture>>,
    pub(super) tee: Option<Arc<Tee>>,
    pub(super) stdin: Option<DuplexStream>,
}

impl StdioEnds {
    fn of(sink: Sink) -> Self {
        let input = InputSource { reader: None, tty: false };
        Self { sink, input, pumps: Vec::new(), capture: None, tee: None, stdin: None }
    }
}

pub(super) fn connect(io: Io, logs: &LogWriter, (stdin, tty): (bool, bool)) -> StdioEnds {
    match io {
        Io::Log(config) => {
            let pipe = logs.pipe(config);
            let tee = Arc::new(Tee::default());
            let mut ends = StdioEnds::of(Sink::Log { pipe, tee: tee.clone(), tty });
            ends.tee = Some(tee);
            ends.input.tty = tty;
            if stdin {
                let (reader, writer) = tokio::io::duplex(BUFFER_BYTES_MAX);
                ends.input.reader = Some(Box::new(reader));
                ends.stdin = Some(writer);
            }
            ends
        }
        Io::Capture { max_bytes } => {
            let capture = Capture::new(max_bytes);
            StdioEnds { capture: Some(capture.clone()), ..StdioEnds::of(Sink::Capture(capture)) }
        }
        Io::Streams { stdin, stdout, stderr, tty } => {
            let out = BytePipe::new();
            let err = BytePipe::new();
            let sink = Sink::Streams { stdout: out.clone(), stderr: err.clone(), tty };
            let input = InputSource { reader: stdin, tty };
            StdioEnds { input, pumps: vec![(out, stdout), (err, stderr)], ..StdioEnds::of(sink) }
        }
    }
}
