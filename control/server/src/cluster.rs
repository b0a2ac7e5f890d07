//! The members of the cluster: joining, leading, leaving, backups.

pub(crate) mod admit;
pub(crate) mod backup_file;
pub(crate) mod backups;
pub(crate) mod encryption;
pub(crate) mod join;
pub(crate) mod lead;
pub(crate) mod links;
pub(crate) mod member;
pub(crate) mod members;
pub(crate) mod rebuild;
pub(crate) mod restore;
pub(crate) mod witness;
