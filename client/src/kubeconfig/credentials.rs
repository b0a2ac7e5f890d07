//! Credentials that change while a command runs: those of a plugin, and the token in a file.

use super::plugin::Plugin;
use dhow_pki::Identity;
use http::HeaderValue;
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// The interval at which a token file is read again.
const REREAD: Duration = Duration::from_secs(60);
/// A failure is repeated for this long, so that the requests that waited for a plugin do not each run it again.
const FAILURE_KEPT: Duration = Duration::from_secs(5);

/// All sources of this process: a command that opens several sessions logs in once.
static KNOWN: Mutex<Vec<Arc<Renewing>>> = Mutex::new(Vec::new());

#[derive(Default)]
pub(super) struct Credential {
    pub(super) authorization: Option<HeaderValue>,
    pub(super) identity: Option<Identity>,
    pub(super) expires: Option<SystemTime>,
}

#[derive(PartialEq)]
pub(super) enum Source {
    Plugin(Box<Plugin>),
    /// The kubeconfig's `token` stands in while the file cannot be read.
    File {
        path: PathBuf,
        fallback: Option<HeaderValue>,
    },
}

/// A source, and its latest credential.
pub(super) struct Renewing {
    source: Source,
    latest: Mutex<Option<Arc<Credential>>>,
    /// Held while the source is asked.
    failure: Mutex<Option<(Instant, String)>>,
}

impl Renewing {
    pub(super) fn of(source: Source) -> Arc<Self> {
        let mut known = KNOWN.lock();
        if let Some(same) = known.iter().find(|known| known.source == source) {
            return same.clone();
        }
        let new = Arc::new(Self { source, latest: Mutex::default(), failure: Mutex::default() });
        known.push(new.clone());
        new
    }

    /// Returns the credential, unless it has expired or was rejected.
    pub(super) fn valid(&self) -> Option<Arc<Credential>> {
        self.latest.lock().clone().filter(|latest| latest.expires.is_none_or(|end| SystemTime::now() < end))
    }

    /// Returns the valid credential, or blocks for a new one.
    pub(super) fn renew(&self) -> Result<Arc<Credential>, String> {
        let mut failure = self.failure.lock();
        if let Some(valid) = self.valid() {
            return Ok(valid);
        }
        if let Some((_, why)) = failure.as_ref().filter(|(at, _)| at.elapsed() < FAILURE_KEPT) {
            return Err(why.clone());
        }
        let new = match &self.source {
            Source::Plugin(plugin) => plugin.run(),
            Source::File { path, fallback } => self.reread(path, fallback.as_ref()),
        };
        let new = Arc::new(new.inspect_err(|why| *failure = Some((Instant::now(), why.clone())))?);
        *self.latest.lock() = Some(new.clone());
        Ok(new)
    }

    /// Drops a credential that the server refused, unless another has replaced it.
    pub(super) fn reject(&self, sent: Option<&HeaderValue>) {
        self.latest.lock().take_if(|latest| latest.authorization.as_ref() == sent);
    }

    fn reread(&self, path: &Path, fallback: Option<&HeaderValue>) -> Result<Credential, String> {
        let text = dhow_files::read_user_text(path).map_err(|err| err.to_string());
        let token = text.and_then(|text| bearer(&text).ok_or_else(|| "it must contain one token".to_owned()));
        // The file may be in the middle of its replacement.
        let earlier = self.latest.lock().as_ref().and_then(|latest| latest.authorization.clone());
        let token = token.or_else(|why| {
            earlier
                .or_else(|| fallback.cloned())
                .ok_or_else(|| format!("reading the `tokenFile` `{}`: {why}", path.display()))
        })?;
        Ok(Credential { authorization: Some(token), identity: None, expires: Some(SystemTime::now() + REREAD) })
    }
}

/// Returns the `Authorization` for a token, unless it is empty or has characters that no header may have.
pub(super) fn bearer(token: &str) -> Option<HeaderValue> {
    let token = Some(token.trim()).filter(|token| !token.is_empty())?;
    let mut value = HeaderValue::from_bytes(format!("Bearer {token}").as_bytes()).ok()?;
    value.set_sensitive(true);
    Some(value)
}
