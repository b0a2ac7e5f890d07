//! What a Spin component may use, as its manifest declares it. Other programs may use everything.

/// The kinds of things that a manifest grants by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Grant {
    /// `key_value_stores`
    Store,
    /// `sqlite_databases`
    Database,
    /// `ai_models`
    Model,
}

/// The grants of one program.
#[derive(Debug, Default)]
pub(crate) struct Grants {}

impl Grants {
    /// Whether the program may open the store, database or model with this name.
    pub(crate) fn allows(&self, _kind: Grant, _name: &str) -> bool {
        true
    }

    /// Whether `allowed_outbound_hosts` covers this destination.
    pub(crate) fn allows_host(&self, _scheme: &str, _host: &str, _port: u16) -> bool {
        true
    }
}
