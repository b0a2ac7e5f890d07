//! Writes to the terminal: lines, tables, errors with a hint.
//!
//! Other users write the objects that are shown, so all but [`write_all`] escape control characters.
//!
//! A failed write never ends the program, which could leave a change half done. Later output is dropped, and commands
//! that print without end stop themselves with [`unless_failed`].

use crate::{escape, logging};
use dhow_api::status::CauseReason;
use dhow_client::{CertificateProblem, ClientError};
use dhow_files::{Access, NewFile};
use sha2::{Digest as _, Sha256};
use std::fs::File;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::Path;
use tokio::sync::SetOnce;
use tracing::Level;

/// The first error of standard output.
static FAILURE: SetOnce<io::ErrorKind> = SetOnce::const_new();

/// Prints one line to standard output.
pub(crate) fn line(text: impl AsRef<str>) {
    page(text.as_ref());
    write_all(b"\n");
}

/// Prints one line to standard output for a service, whose exit code does not depend on its output.
pub(crate) fn announce(text: impl AsRef<str>) {
    let _told = std::io::stdout().write_all(format!("{}\n", escape::text(text.as_ref())).as_bytes());
}

/// Prints text of several lines to standard output.
pub(crate) fn page(text: &str) {
    write_all(escape::text(text).as_bytes());
}

/// Prints a document and a line break unchanged, for programs to read.
pub(crate) fn document(text: &str) {
    write_all(format!("{text}\n").as_bytes());
}

/// Prints one line to standard error: what a script should not take for an answer.
pub(crate) fn note(text: impl AsRef<str>) {
    // With standard error gone there is nobody left to tell.
    let _told = std::io::stderr().write_all(format!("{}\n", escape::text(text.as_ref())).as_bytes());
}

/// Writes bytes to standard output as they are.
pub(crate) fn write_all(bytes: &[u8]) {
    let mut out = std::io::stdout().lock();
    if !has_failed() {
        record(out.write_all(bytes).and_then(|()| out.flush()));
    }
}

/// Records the result of a write to standard output, and reports the first loss.
pub(crate) fn record(written: io::Result<()>) {
    if let Err(error) = written
        && FAILURE.set(error.kind()).is_ok()
        && is_lost()
    {
        note(format!("error: writing to standard output: {error}"));
    }
}

/// Whether a write to standard output has failed.
pub(crate) fn has_failed() -> bool {
    FAILURE.initialized()
}

/// Whether output was lost, as on a full disk. A reader that has closed its pipe did not want the rest.
pub(crate) fn is_lost() -> bool {
    FAILURE.get().is_some_and(|kind| *kind != io::ErrorKind::BrokenPipe)
}

/// Runs `work`, and drops it once a write to standard output has failed.
pub(crate) async fn unless_failed<T>(work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        _ = FAILURE.wait() => None,
        result = work => Some(result),
    }
}

/// What a user names for what comes. A file that is there stays until the new one is whole; a link is followed; a pipe or a
/// device is written to. Only its owner may read a new file.
pub(crate) enum Target {
    /// With the digest of what was written.
    File(NewFile, Sha256),
    Other(File),
}

impl Target {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        match std::fs::metadata(path) {
            Ok(there) if there.is_file() => NewFile::create(&std::fs::canonicalize(path)?, Access::Private)
                .map(|file| Self::File(file, Sha256::new())),
            // By its own path: that of a pipe of the shell leads nowhere.
            Ok(_) => File::options().write(true).open(path).map(Self::Other),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                NewFile::create(path, Access::Private).map(|file| Self::File(file, Sha256::new()))
            }
            Err(error) => Err(error),
        }
    }

    /// All has come. Gives whether it is kept in a file: what is none had it at once, and may be where words go, too.
    pub(crate) fn commit(self) -> io::Result<bool> {
        match self {
            Self::File(file, hash) => {
                file.commit_verified(|stored| dhow_files::require_digest(stored, &hash.finalize())).map(|()| true)
            }
            Self::Other(_) => Ok(false),
        }
    }
}

impl io::Write for Target {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::File(file, hash) => file.write(bytes).inspect(|written| hash.update(&bytes[..*written])),
            Self::Other(file) => file.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::File(file, _) => file.flush(),
            Self::Other(file) => file.flush(),
        }
    }
}

/// Prints an error with its causes, and what to do about it where we know.
pub(crate) fn error(err: &anyhow::Error) {
    let mut text = format!("error: {err:#}\n");
    if let Some(hint) = err.chain().find_map(|cause| cause.downcast_ref::<ClientError>()).and_then(hint) {
        text.push_str(&format!("hint: {hint}\n"));
    }
    // With standard error gone there is nobody left to tell.
    let _told = logging::Stderr(Level::ERROR).write_all(escape::text(&text).as_bytes());
}

/// Prints an error of the command line, in color on a terminal.
pub(crate) fn usage_error(err: &clap::Error) {
    let _told = match io::stderr().is_terminal() {
        true => err.print(),
        false => logging::Stderr(Level::ERROR).write_all(err.to_string().as_bytes()),
    };
}

fn hint(err: &ClientError) -> Option<&'static str> {
    let cause = err.status_object().and_then(CauseReason::of_status);
    match err {
        ClientError::Connect { .. } => Some(match err.certificate_problem() {
            Some(CertificateProblem::OtherAuthority) => {
                "the cluster at this address is not the one in the kubeconfig: use the kubeconfig printed by its \
                 `dhow up` or `dhow server`"
            }
            Some(CertificateProblem::OtherName) => {
                "the server's certificate is not valid for this address: start the control node with `--tls-san \
                 ADDRESS`"
            }
            Some(CertificateProblem::Expired) => {
                "the server's certificate has expired or is not yet valid: check this machine's clock"
            }
            None => "is the cluster running? start one with `dhow up`, or set KUBECONFIG to another kubeconfig",
        }),
        ClientError::Api(status) if status.code == 401 => Some(
            "the kubeconfig belongs to another cluster, or its certificate or token has expired: log in again, or set KUBECONFIG",
        ),
        ClientError::Api(status) if status.code == 403 && cause == Some(CauseReason::Anonymous) => {
            Some("the kubeconfig has neither a certificate nor a token for this server: set KUBECONFIG")
        }
        ClientError::Unanswered(_) => {
            Some("check the result with `dhow get`, or retry: `dhow apply` is always safe to repeat")
        }
        ClientError::Api(_) if cause == Some(CauseReason::NodeNotConnected) => {
            Some("the node's agent is stopped, or cannot reach a control node: see its log")
        }
        // A witness says itself whom to ask.
        ClientError::Api(status) if status.code == 503 && cause != Some(CauseReason::Witness) => {
            Some("a majority of the control nodes must be running and able to reach each other: see `dhow status`")
        }
        _ => None,
    }
}

/// The narrowest column, with the blanks behind it: `kubectl`'s.
const COLUMN_WIDTH_MIN: usize = 6;

/// The blanks between two columns.
const PADDING: usize = 3;

/// Prints rows in columns, three spaces apart, as `kubectl` does.
pub(crate) fn table(rows: &[Vec<String>]) {
    let rows: Vec<Vec<String>> = rows.iter().map(|row| row.iter().map(|cell| escape::cell(cell)).collect()).collect();
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        let widest = rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max().unwrap_or(0);
        (widest + PADDING).max(COLUMN_WIDTH_MIN)
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    for row in &rows {
        let mut text = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            text.push_str(&format!("{cell:<width$}"));
        }
        line(text.trim_end());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_name_the_cause() {
        let refused = |code: u16, message: &str| {
            dhow_client::refusal(code, format!(r#"{{"kind": "Status", "message": "{message}"}}"#).as_bytes())
        };
        let connect = |source: io::Error| ClientError::Connect { server: "https://a:1".to_owned(), source };
        for (err, expected) in [
            (connect(io::ErrorKind::ConnectionRefused.into()), "is the cluster running?"),
            (refused(503, "node m2 is not connected to the control plane"), "cannot reach a control node"),
            (refused(503, "there is no leader"), "a majority"),
            (refused(401, "Unauthorized"), "belongs to another cluster"),
            (
                refused(403, "forbidden: User \\\"system:anonymous\\\" cannot get path \\\"/api\\\""),
                "neither a certificate",
            ),
            (refused(404, "pods \\\"x\\\" not found"), ""),
        ] {
            let found = hint(&err).unwrap_or_default();
            assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{err}: {found}");
        }
    }

    #[test]
    fn a_target_may_be_a_link_or_no_file_at_all() {
        let dir = tempfile::tempdir().unwrap();
        let real = dir.path().join("real");
        let link = dir.path().join("link");
        std::os::unix::fs::symlink(&real, &link).unwrap();
        std::fs::write(&real, "old").unwrap();
        let mut target = Target::open(&link).unwrap();
        target.write_all(b"new").unwrap();
        assert_eq!(std::fs::read(&real).unwrap(), b"old");
        assert!(target.commit().unwrap());
        assert!(std::fs::read(&real).unwrap() == b"new" && link.is_symlink());
        let (mut reader, writer) = std::io::pipe().unwrap();
        let path = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&writer));
        let mut target = Target::open(path.as_ref()).unwrap();
        target.write_all(b"x").unwrap();
        assert!(!target.commit().unwrap());
        let mut byte = [0];
        std::io::Read::read_exact(&mut reader, &mut byte).unwrap();
        assert_eq!(byte, *b"x");
    }
}
