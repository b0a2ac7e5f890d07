//! Image references, pushing and pulling, and the node's image store.
//!
//! [`Reference`] parses an image name as Kubernetes users write it. [`Store::pull`] resolves a name to a file: from the
//! node's store, the cluster's own registry, any other registry or its mirrors, or, if allowed, a file on the node.
//! [`Registries`] is the node's registry configuration, and [`Keyring`] holds the credentials from pull secrets.
//! [`push`] uploads a program to the cluster's registry, and [`pack`] adds the files in its directory.
//! The layers of an interpreted application are not merged: each is a [`MountedLayer`] that images share.
//! [`SpinApp`] packs a Spin application from its manifest. [`release`] pushes and fetches releases of Dhow itself.
//!
//! Invariants:
//! * Content in the store matches its digest: it is verified on download, and again on first use after a restart.
//!   Unpacked files have checksums. [`Store::verify`] checks both on the disk, and [`Store::repair`] pulls them again.
//! * A file gets its final name only when it is complete. The same holds for an image's other files, which only a
//!   repair modifies afterward.
//! * If the configuration requires a signature, it is verified before the program is fetched.
//! * One signature covers a release. The install script and an updating agent check it with a key on the machine before
//!   they run or replace anything. The registry is not trusted.
//! * If pulling an image required credentials, each later user of the image must have the same Secret or the same
//!   credential as one who had access, or else pull it again.
//! * Does not know what a program contains or how it is run.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests have no tenants"))]

mod archive;
mod authorized;
mod challenge;
pub mod compressed;
mod config;
mod credentials;
mod download;
mod manifest;
mod pack;
pub mod programs;
mod pull;
mod push;
mod reference;
pub mod release;
mod remote;
mod signature;
mod spin_app;
mod store;

pub use config::{ConfigError, Registries, Thresholds};
pub use credentials::{Credential, InvalidKeyring, Keyring};
pub use download::{Download, Downloads};
pub use manifest::Defaults;
pub use pack::{PackError, own_files, pack, pack_site};
pub use pull::{PullError, Sources};
pub use push::{PushError, Upload, push, push_spin_app};
pub use reference::{InvalidReference, Reference};
pub use spin_app::{SpinApp, SpinAppError};
pub use store::{DamagedImage, Files, Image, Kept, MountedLayer, NamedImage, PullPlan, Store};

/// The largest program that is taken in, far above the biggest seen (13 MiB).
pub const IMAGE_BYTES_MAX: u64 = 256 << 20;

/// The prefix of the repositories of `dhow dev`. Nodes remove these images as soon as no Pod uses them.
pub const DEVELOPMENT_REPOSITORIES: &str = "dhow-dev/";
