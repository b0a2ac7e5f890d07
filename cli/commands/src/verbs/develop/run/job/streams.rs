//! Runs the tool, and connects it to the standard streams of this process.

use crate::session::archive::Place;
use crate::session::{PIECES_MAX, read_in_background, relay_both};
use crate::{output, terminal};
use bytes::Bytes;
use std::io::Write as _;
use tokio::sync::{mpsc, oneshot};

/// A piece of the tool's output.
enum Piece {
    Stdout(Bytes),
    Stderr(Bytes),
}

/// Returns the tool's exit code, or `None` if standard output took no more.
pub(super) async fn run(place: &Place<'_>, command: &[String]) -> anyhow::Result<Option<i32>> {
    let is_piped = !terminal::is_interactive();
    let streams = place.command(command, is_piped).start(place.session).await?;
    let (input, typed) = mpsc::channel(PIECES_MAX);
    if is_piped {
        read_in_background(std::io::stdin(), input);
    }
    let (pieces, written) = write_in_background();
    // The thread takes pieces until their sender is dropped.
    let out = async |bytes: Bytes| drop(pieces.send(Piece::Stdout(bytes)).await);
    let err = async |bytes: Bytes| drop(pieces.send(Piece::Stderr(bytes)).await);
    let code = output::unless_failed(relay_both(streams, typed, out, err)).await;
    drop(pieces);
    written.await?;
    code.transpose()
}

/// Writes on a separate thread, so that a reader that pauses blocks neither signals nor the renewal of the Job. The
/// receiver resolves when all is written.
fn write_in_background() -> (mpsc::Sender<Piece>, oneshot::Receiver<()>) {
    let (sender, mut pieces) = mpsc::channel(PIECES_MAX);
    let (done, written) = oneshot::channel();
    std::thread::spawn(move || {
        while let Some(piece) = pieces.blocking_recv() {
            match piece {
                Piece::Stdout(bytes) => output::write_all(&bytes),
                // With standard error gone there is nobody left to tell.
                Piece::Stderr(bytes) => drop(std::io::stderr().write_all(&bytes)),
            }
        }
        // After a signal, nobody waits.
        let _awaited = done.send(());
    });
    (sender, written)
}
