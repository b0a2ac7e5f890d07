//! Compresses a response while it is sent, so that the client decompresses one part while the server compresses the next.

use super::response::BodyError;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::{Stream, StreamExt, stream};
use std::io::Write;

/// The input that is compressed at a time, in a fraction of a millisecond. Other requests of the connection wait for it.
const STEP_BYTES: usize = 64 << 10;

/// Returns the gzip form of `pieces`. An error ends it without the trailer, so that no client takes it for complete.
pub(super) fn compress(
    pieces: impl Stream<Item = Result<Bytes, BodyError>> + Send,
) -> impl Stream<Item = Result<Bytes, BodyError>> + Send {
    let start = (Box::pin(pieces), Bytes::new(), GzEncoder::new(Vec::new(), Compression::fast()));
    stream::try_unfold(Some(start), |state| async move {
        let Some((mut pieces, mut rest, mut encoder)) = state else { return Ok(None) };
        while encoder.get_ref().is_empty() {
            // The connection sends the previous output meanwhile.
            tokio::task::yield_now().await;
            if rest.is_empty() {
                match pieces.next().await {
                    Some(piece) => rest = piece?,
                    None => return Ok(Some((encoder.finish()?.into(), None))),
                }
            }
            encoder.write_all(&rest.split_to(rest.len().min(STEP_BYTES)))?;
        }
        let output = std::mem::take(encoder.get_mut());
        Ok(Some((output.into(), Some((pieces, rest, encoder)))))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::TryStreamExt;
    use std::io::Read;
    use std::sync::atomic::{AtomicUsize, Ordering};

    fn text(bytes: usize) -> Bytes {
        (0u64..).flat_map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_string().into_bytes()).take(bytes).collect()
    }

    fn decompress(output: &[Bytes]) -> std::io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        flate2::read::GzDecoder::new(output.concat().as_slice()).read_to_end(&mut plain).map(|_| plain)
    }

    #[tokio::test]
    async fn pieces_of_any_size_arrive_whole() {
        for sizes in [&[][..], &[0], &[1], &[STEP_BYTES], &[7, 0, 3 * STEP_BYTES + 1, 0, 5]] {
            let pieces: Vec<Bytes> = sizes.iter().map(|size| text(*size)).collect();
            let output: Vec<Bytes> = compress(stream::iter(pieces.clone()).map(Ok)).try_collect().await.unwrap();
            assert!(decompress(&output).unwrap() == pieces.concat(), "{sizes:?}");
        }
    }

    #[tokio::test]
    async fn output_precedes_the_end_of_the_input_and_an_error_leaves_it_incomplete() {
        let pieces = stream::iter([Ok(text(6 * STEP_BYTES)), Err("no protobuf form".into())]);
        let mut output: Vec<_> = compress(pieces).collect().await;
        assert_eq!(output.pop().unwrap().unwrap_err().to_string(), "no protobuf form");
        let output: Vec<Bytes> = output.into_iter().map(Result::unwrap).collect();
        assert!(output.len() >= 3, "{} pieces", output.len());
        assert!(decompress(&output).is_err());
    }

    #[tokio::test]
    async fn input_is_read_on_demand_and_freed_when_the_client_leaves() {
        let input = text(STEP_BYTES);
        let reads = AtomicUsize::new(0);
        let pieces = stream::repeat(input.clone()).take(100).inspect(|_| _ = reads.fetch_add(1, Ordering::Relaxed));
        let mut output = Box::pin(compress(pieces.map(Ok)));
        output.next().await.unwrap().unwrap();
        assert_eq!(reads.load(Ordering::Relaxed), 1);
        drop(output);
        assert!(input.is_unique());
    }
}
