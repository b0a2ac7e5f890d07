//! Commands that run nodes and control nodes.

pub(crate) mod agent;
#[cfg(feature = "control")]
pub(crate) mod background;
mod restart;
#[cfg(feature = "control")]
pub(crate) mod server;
#[cfg(feature = "control")]
pub(crate) mod up;

/// An error that every restart would repeat. It has its own exit status, so that a service manager can give up.
#[derive(Debug)]
pub(crate) struct Permanent(anyhow::Error);

#[cfg(feature = "control")]
impl Permanent {
    pub(crate) fn mark_if(is_permanent: bool, err: anyhow::Error) -> anyhow::Error {
        if is_permanent { Self(err).into() } else { err }
    }
}

impl std::fmt::Display for Permanent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:#}", self.0)
    }
}

impl std::error::Error for Permanent {}
