//! A client for S3-compatible object stores.
//!
//! A [`Bucket`] is a bucket and a prefix in it. It signs requests and passes them to a [`Sender`]: the host's network
//! by default, or a Pod's.
//!
//! Invariants: no key reaches an object outside the prefix. A transfer holds one part in memory at a time. Responses
//! are bounded, and errors contain no secret. Credentials come only from the caller's variables and, on the host, AWS's
//! shared credentials file; never from a metadata service. All uploaded content has a signed checksum.

mod bucket;
mod download;
mod failure;
mod keys;
mod list;
mod sender;
#[cfg(test)]
mod tests;
mod upload;
mod xml;

pub use bucket::{Bucket, Error, Object};
pub use download::Download;
pub use sender::{Sender, Sent};
pub use upload::staged_for;
