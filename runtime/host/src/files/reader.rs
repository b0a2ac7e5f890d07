//! A file stream that can be read again after reaching the end of the file. The stream of `wasmtime-wasi` closes
//! permanently at the end, but libc keeps one stream per open file, and a program that follows a log continues to read
//! from it.

use std::fs::File;
use std::io::{Error, ErrorKind, Result};
use std::mem;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use bytes::Bytes;
use dhow_volume::Volume;
use wasmtime_wasi::p2::{InputStream, Pollable, StreamError, StreamResult};

use crate::accounts::background::{FileWork, spawn_file_work};
use crate::accounts::file_account::FilePermit;

/// What is read of a file at a time, however much a guest wants.
const READ_BYTES_MAX: usize = 64 * 1024;

/// Reads a file from a place on.
pub struct FileReader {
    file: Arc<File>,
    /// Hears of failed reads.
    volume: Option<Arc<Volume>>,
    /// Where the next byte for the guest is.
    at: u64,
    end: u64,
    /// Set if no descriptor of the guest covers the file.
    _permit: Option<FilePermit>,
    step: Step,
}

/// `Idle → Reading → Read → Idle`.
enum Step {
    Idle,
    Reading(FileWork<Result<Vec<u8>>>),
    /// Nothing in it: the file has no more now.
    Read(Result<Bytes>),
}

impl FileReader {
    pub(crate) fn new(file: Arc<File>, volume: Option<Arc<Volume>>, at: u64) -> Self {
        Self { file, volume, at, end: u64::MAX, _permit: None, step: Step::Idle }
    }

    /// Reads only this range of the file.
    pub fn part(file: File, volume: Option<Arc<Volume>>, range: Range<u64>, permit: FilePermit) -> Self {
        Self { file: file.into(), volume, at: range.start, end: range.end, _permit: Some(permit), step: Step::Idle }
    }

    fn begin(&mut self, size: usize) {
        let file = self.file.clone();
        let at = self.at;
        let volume = self.volume.clone();
        let size = (size.min(READ_BYTES_MAX) as u64).min(self.end.saturating_sub(at)) as usize;
        self.step = Step::Reading(spawn_file_work(move || {
            // One `poll` can start the reads of thousands of streams.
            if dhow_heap::is_over_limit() {
                return Err(ErrorKind::OutOfMemory.into());
            }
            let mut buffer = vec![0; size];
            loop {
                match file.read_at(&mut buffer, at) {
                    // A network's file system may say so.
                    Err(error) if error.kind() == ErrorKind::Interrupted => {}
                    Err(error) => {
                        volume.inspect(|volume| volume.report_read_error(&*file, &error));
                        return Err(error);
                    }
                    Ok(read) => {
                        buffer.truncate(read);
                        return Ok(buffer);
                    }
                }
            }
        }));
    }
}

#[async_trait::async_trait]
impl Pollable for FileReader {
    async fn ready(&mut self) {
        if matches!(self.step, Step::Idle) {
            self.begin(READ_BYTES_MAX);
        }
        if let Step::Reading(reading) = &mut self.step {
            let read = reading.await.map_err(Error::other).flatten();
            self.step = Step::Read(read.map(Bytes::from));
        }
    }
}

#[async_trait::async_trait]
impl InputStream for FileReader {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        if size == 0 {
            return Ok(Bytes::new());
        }
        match mem::replace(&mut self.step, Step::Idle) {
            Step::Idle => {
                self.begin(size);
                Ok(Bytes::new())
            }
            reading @ Step::Reading(_) => {
                self.step = reading;
                Ok(Bytes::new())
            }
            Step::Read(Ok(bytes)) if bytes.is_empty() => Err(StreamError::Closed),
            Step::Read(Ok(mut bytes)) => {
                let piece = bytes.split_to(bytes.len().min(size));
                self.at += piece.len() as u64;
                if !bytes.is_empty() {
                    self.step = Step::Read(Ok(bytes));
                }
                Ok(piece)
            }
            Step::Read(Err(error)) => Err(StreamError::LastOperationFailed(error.into())),
        }
    }

    async fn blocking_read(&mut self, size: usize) -> StreamResult<Bytes> {
        if matches!(self.step, Step::Idle) && size > 0 {
            self.begin(size);
        }
        self.ready().await;
        self.read(size)
    }

    async fn cancel(&mut self) {
        // What has begun cannot be called back, and must not go on unseen.
        if let Step::Reading(reading) = mem::replace(&mut self.step, Step::Idle) {
            let _ended = reading.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    #[tokio::test]
    async fn who_follows_a_file_reads_what_is_added_to_it() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"old ").unwrap();
        let mut reader = FileReader::new(Arc::new(file.try_clone().unwrap()), None, 4);
        for text in ["one\n", "two\n", "three\n"] {
            file.write_all(text.as_bytes()).unwrap();
            // As a libc does it: ask, wait, ask again.
            assert_eq!(reader.read(2).unwrap(), "");
            reader.ready().await;
            assert_eq!(reader.read(2).unwrap(), text[..2]);
            assert_eq!(reader.blocking_read(100).await.unwrap(), text[2..]);
            for _ in 0..2 {
                assert!(matches!(reader.blocking_read(100).await, Err(StreamError::Closed)));
            }
        }
    }
}
