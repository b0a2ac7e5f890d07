//! Reads a container's termination message: `terminationMessagePath` and `terminationMessagePolicy`.

use std::path::{Path, PathBuf};

use dhow_agent::files::{self, MESSAGE_LOG_BYTES_MAX, MESSAGE_LOG_LINES};
use dhow_agent::k8s::Container;
use dhow_runtime_contract::Exit;

use crate::logs::reader;
use crate::volumes::container_files::{ContainerFiles, WritableFile};

/// Where one attempt of a container may leave a message.
pub(crate) struct TerminationMessage {
    file: Option<WritableFile>,
    /// The log that stands in for a message.
    log: Option<PathBuf>,
}

impl TerminationMessage {
    pub(crate) fn of(container: &Container, view: &ContainerFiles, log: &Path) -> Self {
        let log = files::falls_back_to_log(container).then(|| log.to_owned());
        Self { file: view.locate(files::message_path(container)), log }
    }

    /// The message of the attempt, which has ended.
    pub(crate) async fn read(self, exit: &Exit) -> String {
        let Self { file, log } = self;
        // Most never looked at their files: nothing was made.
        let left = match file.filter(WritableFile::may_exist) {
            None => String::new(),
            Some(file) => dhow_tasks::spawn_blocking(move || file.read_end()).await.unwrap_or_default(),
        };
        let log = match log.filter(|_| left.is_empty() && exit.code != 0) {
            None => String::new(),
            Some(log) => reader::end_of(&log, MESSAGE_LOG_LINES, MESSAGE_LOG_BYTES_MAX).await.unwrap_or_default(),
        };
        files::message(exit, left, log)
    }
}
