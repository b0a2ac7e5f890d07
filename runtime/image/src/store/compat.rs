//! Completes the records of images that earlier releases have pulled.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::{Record, Store};
use crate::Reference;
use crate::pull::{self, Sources};

/// How long a container waits for an image that is already here to be read again.
const REREAD_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the old record is used after that has failed, before the next container tries again.
const REREAD_INTERVAL: Duration = Duration::from_secs(300);

impl Store {
    /// Completes the records of releases before 0.6. Blocks.
    pub(super) fn add_missing_commands(&self, names: &mut BTreeMap<String, Record>) {
        for (name, Record { parts, .. }) in names {
            if parts.commands.is_empty()
                && parts.defaults.spin.is_none()
                && let Some(files) = &parts.files
            {
                match self.link_commands(&self.files(files)) {
                    Ok(commands) => parts.commands = commands,
                    Err(error) => tracing::warn!(name, %error, "storing the programs in an image's /bin failed"),
                }
            }
        }
    }

    /// The digest of an image whose record predates grants, unless its registry has been tried recently.
    pub(super) fn to_reread(&self, name: &str) -> Option<String> {
        let state = self.inner.state.lock();
        let is_due = state.reread.get(name).is_none_or(|tried| tried.elapsed() >= REREAD_INTERVAL);
        let record = state.names.get(name).filter(|record| !record.parts.grants_read && is_due);
        record.map(|record| record.manifest.clone())
    }

    /// Reads such an image again by its digest, because it may be a Spin application. If that fails, the old record
    /// stays in use unless it [lacks grants](super::Parts::lacks_grants).
    pub(super) async fn reread(&self, reference: &Reference, name: &str, sources: Sources<'_>) {
        let Some(digest) = self.to_reread(name) else { return };
        let pinned = Reference { digest: Some(digest), ..reference.clone() };
        let fetched = tokio::time::timeout(REREAD_TIMEOUT, pull::fetch(self, sources, &pinned, name.to_owned())).await;
        let error = match fetched {
            Ok(Ok(_)) => return,
            Ok(Err(error)) => pull::chain(&error),
            Err(_) => "it timed out".to_owned(),
        };
        tracing::warn!(name, error, "checking an image from an earlier release for Spin grants failed");
        self.inner.state.lock().reread.insert(name.to_owned(), Instant::now());
    }
}
