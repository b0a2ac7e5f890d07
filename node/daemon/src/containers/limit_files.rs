//! Updates the files that expose a container's resource limits when it is resized.

use std::fs;

use dhow_agent::ContainerRef;
use dhow_agent::files::{LIMITS_DIR, limit_files};
use dhow_files::Access;
use dhow_runtime_contract::Bounds;

use crate::layout::Layout;
use crate::sandbox::Sandboxes;
use crate::volumes::container_files::encode;

/// Writes a container's current limits. A failure is only logged.
pub(crate) fn renew(sandboxes: &Sandboxes, layout: &Layout, at: &ContainerRef, attempt: u32, bounds: &Bounds) {
    let others = sandboxes.with(&at.uid, |s| s.images.get(&at.container).map(|image| image.others.len()));
    for number in 0..=others.flatten().unwrap_or(0) {
        let Some(private) = layout.private(&at.uid, &at.container, attempt) else { return };
        let dir = private.of_program(number).on_disk.join(encode(LIMITS_DIR));
        let write = |(name, text): (&str, String)| dhow_files::write(&dir.join(name), text.as_bytes(), Access::Public);
        let written = fs::create_dir_all(&dir).and_then(|()| limit_files(bounds).into_iter().try_for_each(write));
        if let Err(error) = written {
            tracing::warn!(path = %dir.display(), %error, "updating a container's limit files failed");
        }
    }
}
