//! The cluster's CA, the key files, and the certificates that are issued.

pub(crate) mod authority;
pub(crate) mod certs;
pub(crate) mod holders;

mod encryption;
mod keys;
mod subjects;

pub(crate) use encryption::{StoreKeys, random as random_data_key};
pub(crate) use keys::{
    IssuedCertificates, StoredKeys, create_dir, founding_key, load, load_ca, read_mirrored, rebuild, remove_admin,
    save, save_ca_record, save_issued, server_key, write, write_mirrored,
};
pub(crate) use subjects::{
    MemberNames, QUIC_SERVER_NAME, admin_subject, host_ip, host_name, member_subject, node_subject, read_san,
};

/// How long certificates are valid: a year, as everywhere. They are renewed after two thirds of it.
pub(crate) const VALID_MS: u64 = 365 * DAY_MS;
const DAY_MS: u64 = 24 * 3600 * 1000;
