//! Gives the engine's host services access to the credentials of Pods.

use std::io;
use std::sync::{Arc, OnceLock, Weak};

use dhow_client::Client;

use crate::events::Recorder;
use crate::sandbox::Sandboxes;
use crate::volumes::mounter::Mounter;

/// The sources of a Pod's token and credential files.
pub(crate) struct Credentials {
    pub(crate) sandboxes: Arc<Sandboxes>,
    pub(crate) mounter: Arc<Mounter>,
    pub(crate) client: Client,
    pub(crate) events: Recorder,
}

/// A handle that is set after the engine has started. It is weak, because [`Credentials`] leads back to the engine.
#[derive(Clone, Default)]
pub(crate) struct LateCredentials(Arc<OnceLock<Weak<Credentials>>>);

impl LateCredentials {
    pub(crate) fn set(&self, credentials: &Arc<Credentials>) {
        self.0.get_or_init(|| Arc::downgrade(credentials));
    }

    pub(super) fn get(&self) -> io::Result<Arc<Credentials>> {
        self.0.get().and_then(Weak::upgrade).ok_or_else(|| io::Error::other("the node is stopping"))
    }
}
