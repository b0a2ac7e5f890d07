//! Commands that administer a cluster: its members, credentials, volumes and backups.

pub(crate) mod backup;
mod backup_earlier;
pub(crate) mod backup_place;
mod backup_receipt;
mod backup_substitutes;
mod backup_verify;
pub(crate) mod certificate;
pub(crate) mod encryption;
pub(crate) mod fleet;
pub(crate) mod member;
pub(crate) mod node;
pub(crate) mod recover;
pub(crate) mod restore;
mod restore_copies;
mod restore_folder;
mod restore_volumes;
mod snapshot_import;
pub(crate) mod status;
pub(crate) mod token;
pub(crate) mod volume;
