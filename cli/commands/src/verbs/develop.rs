//! Commands that create, build, publish and run applications.

pub(crate) mod build;
pub(crate) mod compose;
pub(crate) mod deploy;
pub(crate) mod dev;
pub(crate) mod doctor;
pub(crate) mod images;
pub(crate) mod init;
pub(crate) mod inspect;
mod local_cluster;
pub(crate) mod new;
pub(crate) mod push;
pub(crate) mod refresh;
pub(crate) mod run;
pub(crate) mod wit;
