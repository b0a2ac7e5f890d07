//! Packs what the guests of a dormant container are granted into a few allocations.
//!
//! A specification is some sixty short strings, whose headers and allocations take more room than their text. The format
//! exists only in the memory of one process.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::hash::{BuildHasher, RandomState};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use dhow_host::PodInfo;
use dhow_runtime_contract::{ImageDir, Mount, Scratch, SpinComponent};
use parking_lot::Mutex;

use super::GuestSpec;

/// Average number of variables in a shared block. An environment with no more than this is not worth sharing.
const BLOCK_VARIABLES: usize = 64;

type Variable = (String, String);
/// The box keeps a [`Weak`] from holding on to the bytes.
type Block = Arc<Box<[u8]>>;

/// A packed [`GuestSpec`].
pub(super) struct PackedSpec {
    bytes: Box<[u8]>,
    env: PackedEnv,
    spin: Option<Arc<SpinComponent>>,
}

impl PackedSpec {
    pub(super) fn new(spec: &GuestSpec, blocks: &EnvBlocks) -> Self {
        let GuestSpec {
            args,
            env,
            mounts,
            scratch,
            image,
            api_access,
            extended_resources,
            working_dir,
            about: PodInfo { node, container, labels },
            stores,
            cluster_buckets,
            spin,
        } = spec;
        let mut out = Writer::default();
        out.put(args).put(mounts).put(scratch).put(image).put(api_access).put(extended_resources).put(working_dir);
        out.put(node).put(container).put(labels).put(stores).put(cluster_buckets);
        Self { bytes: out.finish(), env: PackedEnv::new(env, blocks), spin: spin.clone() }
    }

    pub(super) fn env(&self) -> &PackedEnv {
        &self.env
    }

    pub(super) fn unpack(&self) -> GuestSpec {
        let mut from = Reader::new(&self.bytes);
        GuestSpec {
            args: from.take(),
            mounts: from.take(),
            scratch: from.take(),
            image: from.take(),
            api_access: from.take(),
            extended_resources: from.take(),
            working_dir: from.take(),
            about: PodInfo { node: from.take(), container: from.take(), labels: from.take() },
            stores: from.take(),
            cluster_buckets: from.take(),
            env: self.env.unpack(),
            spin: self.spin.clone(),
        }
    }
}

/// A packed environment. Cheap to clone.
#[derive(Clone)]
pub(super) struct PackedEnv(Arc<[Block]>);

impl PackedEnv {
    fn new(env: &[Variable], shared: &EnvBlocks) -> Self {
        let pack = |variables: &[Variable]| {
            let mut out = Writer::default();
            for variable in variables {
                out.put(variable);
            }
            out.finish()
        };
        if env.len() <= BLOCK_VARIABLES {
            return Self([Arc::new(pack(env))].into());
        }
        // The first variable is the host name, which differs between Pods.
        let (own, rest) = env.split_at(1);
        // Names decide where a block ends, so one more Service changes one block and does not shift the later ones.
        let ends_block = |(name, _): &Variable| shared.hasher.hash_one(name).is_multiple_of(BLOCK_VARIABLES as u64);
        let rest = rest.split_inclusive(ends_block).map(|variables| shared.intern(pack(variables)));
        Self([Arc::new(pack(own))].into_iter().chain(rest).collect())
    }

    pub(super) fn unpack(&self) -> Arc<[Variable]> {
        let mut env = Vec::new();
        for block in self.0.iter() {
            let mut from = Reader::new(block);
            while !from.bytes.is_empty() {
                env.push(from.take());
            }
        }
        env.into()
    }
}

/// The blocks of large environments on a node, each stored once. Every Service adds seven variables to all Pods of its
/// namespace.
#[derive(Default)]
pub(crate) struct EnvBlocks {
    hasher: RandomState,
    by_hash: Mutex<HashMap<u64, Weak<Box<[u8]>>>>,
}

impl EnvBlocks {
    fn intern(&self, bytes: Box<[u8]>) -> Block {
        let hash = self.hasher.hash_one(&bytes);
        let mut blocks = self.by_hash.lock();
        if let Some(known) = blocks.get(&hash).and_then(Weak::upgrade).filter(|known| **known == bytes) {
            return known;
        }
        if blocks.len() == blocks.capacity() {
            blocks.retain(|_, block| block.strong_count() > 0);
            // Otherwise a table that stays nearly full would be swept at every start.
            let room = blocks.len() / 2;
            blocks.reserve(room);
        }
        let block = Arc::new(bytes);
        blocks.insert(hash, Arc::downgrade(&block));
        block
    }
}

#[derive(Default)]
struct Writer {
    bytes: Vec<u8>,
    /// The previous path. A path is stored as the length of their common prefix and the rest.
    path: Vec<u8>,
}

impl Writer {
    fn put(&mut self, value: &impl Packable) -> &mut Self {
        value.pack(self);
        self
    }

    /// Writes a number as LEB128.
    fn number(&mut self, number: usize) {
        dhow_types::put_varint(&mut self.bytes, number as u64);
    }

    fn slice(&mut self, bytes: &[u8]) {
        self.number(bytes.len());
        self.bytes.extend_from_slice(bytes);
    }

    /// Copies the bytes, because an allocator may keep the whole capacity of a vector that shrinks in place.
    fn finish(self) -> Box<[u8]> {
        self.bytes.as_slice().into()
    }
}

/// Reads what a [`Writer`] wrote, in the same order.
struct Reader<'a> {
    bytes: &'a [u8],
    path: Vec<u8>,
}

impl<'a> Reader<'a> {
    fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, path: Vec::new() }
    }

    fn take<T: Packable>(&mut self) -> T {
        T::unpack(self)
    }

    fn number(&mut self) -> usize {
        dhow_types::read_varint(|| self.bytes.split_off_first().copied()).expect("a number was written") as usize
    }

    fn slice(&mut self) -> &'a [u8] {
        let length = self.number();
        let (bytes, rest) = self.bytes.split_at(length);
        self.bytes = rest;
        bytes
    }
}

trait Packable {
    fn pack(&self, out: &mut Writer);
    fn unpack(from: &mut Reader<'_>) -> Self;
}

impl Packable for bool {
    fn pack(&self, out: &mut Writer) {
        out.number(usize::from(*self));
    }

    fn unpack(from: &mut Reader<'_>) -> Self {
        from.number() == 1
    }
}

impl Packable for String {
    fn pack(&self, out: &mut Writer) {
        out.slice(self.as_bytes());
    }

    fn unpack(from: &mut Reader<'_>) -> Self {
        str::from_utf8(from.slice()).expect("a string was written").to_owned()
    }
}

impl Packable for PathBuf {
    fn pack(&self, out: &mut Writer) {
        let path = self.as_os_str().as_bytes();
        let common = path.iter().zip(&out.path).take_while(|(new, old)| new == old).count();
        out.number(common);
        out.slice(&path[common..]);
        // The empty `below` of a mount stands between paths that have much in common.
        if !path.is_empty() {
            path.clone_into(&mut out.path);
        }
    }

    fn unpack(from: &mut Reader<'_>) -> Self {
        let common = from.number();
        let rest = from.slice();
        if common == 0 && rest.is_empty() {
            return Self::new();
        }
        from.path.truncate(common);
        from.path.extend_from_slice(rest);
        OsStr::from_bytes(&from.path).into()
    }
}

impl<T: Packable> Packable for Option<T> {
    fn pack(&self, out: &mut Writer) {
        out.put(&self.is_some());
        self.iter().for_each(|value| value.pack(out));
    }

    fn unpack(from: &mut Reader<'_>) -> Self {
        from.take::<bool>().then(|| from.take())
    }
}

impl<T: Packable> Packable for Vec<T> {
    fn pack(&self, out: &mut Writer) {
        out.number(self.len());
        self.iter().for_each(|value| value.pack(out));
    }

    fn unpack(from: &mut Reader<'_>) -> Self {
        (0..from.number()).map(|_| from.take()).collect()
    }
}

impl Packable for (String, String) {
    fn pack(&self, out: &mut Writer) {
        out.put(&self.0).put(&self.1);
    }

    fn unpack(from: &mut Reader<'_>) -> Self {
        (from.take(), from.take())
    }
}

impl Packable for Mount {
    fn pack(&self, out: &mut Writer) {
        let Self { host, below, guest, read_only, volume, is_persistent } = self;
        out.put(host).put(below).put(guest).put(read_only).put(volume).put(is_persistent);
    }

    fn unpack(from: &mut Reader<'_>) -> Self {
        Self {
            host: from.take(),
            below: from.take(),
            guest: from.take(),
            read_only: from.take(),
            volume: from.take(),
            is_persistent: from.take(),
        }
    }
}

impl Packable for Scratch {
    fn pack(&self, out: &mut Writer) {
        let Self { host, guest, files, read_only } = self;
        out.put(host).put(guest).put(files).put(read_only);
    }

    fn unpack(from: &mut Reader<'_>) -> Self {
        Self { host: from.take(), guest: from.take(), files: from.take(), read_only: from.take() }
    }
}

impl Packable for ImageDir {
    fn pack(&self, out: &mut Writer) {
        let Self { root, guest } = self;
        out.put(root).put(guest);
    }

    fn unpack(from: &mut Reader<'_>) -> Self {
        Self { root: from.take(), guest: from.take() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(name: &str, value: &str) -> Variable {
        (name.to_owned(), value.to_owned())
    }

    #[test]
    fn a_specification_is_unpacked_unchanged() {
        let path = |bytes: &[u8]| PathBuf::from(OsStr::from_bytes(bytes));
        let mount = |host: &[u8], below: &[u8], volume: Option<&str>| Mount {
            host: path(host),
            below: path(below),
            guest: "/data".to_owned(),
            read_only: volume.is_none(),
            volume: volume.map(str::to_owned),
            is_persistent: volume.is_some(),
        };
        let files = [0, 127, 128, 16_383, 16_384].map(|length| pair("hosts", &"x".repeat(length))).to_vec();
        let spec = GuestSpec {
            args: vec!["app".to_owned(), String::new(), "gr\u{fc}n\0".to_owned()],
            env: [pair("A", "1"), pair("", ""), pair("A", "2")].into(),
            // Longer, shorter, equal and unrelated paths follow each other; one is not UTF-8.
            mounts: vec![
                mount(b"/pods/u/v", b"", Some("v")),
                mount(b"/pods/u/v/\xff", b"", None),
                mount(b"/pods", b"sub", Some("")),
                mount(b"sub", b"sub", None),
            ],
            scratch: vec![Scratch { host: path(b"/pods/u/=etc"), guest: "/etc".to_owned(), files, read_only: true }],
            image: vec![ImageDir { root: path(b"/images/a"), guest: "/app".to_owned() }],
            api_access: Some("/var/run".to_owned()),
            extended_resources: vec!["example.com/port".to_owned()],
            working_dir: None,
            about: PodInfo { node: "n".to_owned(), container: "c".to_owned(), labels: vec![pair("app", "web")] },
            stores: Some(path(b"/pods/u/stores")),
            cluster_buckets: true,
            spin: Some(Arc::default()),
        };
        let unpacked = PackedSpec::new(&spec, &EnvBlocks::default()).unpack();
        assert_eq!(format!("{unpacked:?}"), format!("{spec:?}"));
    }

    #[test]
    fn large_environments_share_what_they_have_in_common() {
        let blocks = EnvBlocks::default();
        let links = (0..7000).map(|number| pair(&format!("SERVICE_{number}_PORT"), "tcp://10.43.0.1:80"));
        let one: Vec<_> = [pair("HOSTNAME", "one")].into_iter().chain(links).collect();
        let mut other = one.clone();
        other[0].1 = "other".to_owned();
        other.insert(3000, pair("NEW_PORT", "tcp://10.43.0.2:80"));
        let packed = [&one, &other].map(|env| PackedEnv::new(env, &blocks));
        assert_eq!((&*packed[0].unpack(), &*packed[1].unpack()), (&one[..], &other[..]));
        let unshared = packed[1].0.iter().filter(|block| Arc::strong_count(block) == 1).count();
        assert!(unshared <= 3, "the host name, and one or two blocks for the new variable: {unshared}");
        drop(packed);
        assert!(blocks.by_hash.lock().values().all(|block| block.strong_count() == 0));
    }
}
