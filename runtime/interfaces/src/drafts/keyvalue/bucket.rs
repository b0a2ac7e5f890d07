//! Operations on an open bucket, on a volume, in the cluster or in Redis.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use dhow_host::Entry;
use sha2::{Digest, Sha256};

#[cfg(feature = "services")]
use super::redis::RedisBucket;
use super::shared::{Shared, SharedBucket};
use super::{Error, Next};
use crate::stores::{self, Dir, Locked, Stores, blocking, read_at_most};

/// The most that is read at a time, of one value or of several: host memory holds it until the guest has it. Writing a larger
/// value fails, too.
const VALUE_BYTES_MAX: usize = 32 << 20;

/// An open bucket.
#[derive(Clone)]
pub(super) enum Bucket {
    Local(LocalBucket),
    Shared(SharedBucket),
    #[cfg(feature = "services")]
    Redis(RedisBucket),
}

/// One on a volume, or among the container's own files. Without a directory it is one that may only be read and has never
/// been written.
#[derive(Clone)]
pub(super) struct LocalBucket {
    dir: Option<Arc<Dir>>,
    read_only: bool,
}

/// The digest of a value, or its absence.
pub(super) type ValueDigest = Option<[u8; 32]>;

pub(super) fn seen(value: Option<&[u8]>) -> ValueDigest {
    value.map(|value| Sha256::digest(value).into())
}

#[derive(Debug, PartialEq)]
pub(super) enum Swapped {
    Yes,
    No(ValueDigest),
}

impl Bucket {
    /// Opens the volume of this name, else the cluster's bucket if the Pod opts in, else one in the default store.
    pub(super) async fn open(stores: Arc<Stores>, shared: Option<Arc<Shared>>, name: String) -> Result<Self, Error> {
        if let Some(shared) = shared.filter(|_| !stores.is_mounted(&name)) {
            if name.len() > stores::names::NAME_BYTES_MAX {
                return Err(Error::NoSuchStore);
            }
            return Ok(Self::Shared(SharedBucket::new(shared, name)));
        }
        let read_only = stores.location(&name).ok_or(Error::NoSuchStore)?.read_only;
        let dir = blocking(move || stores.open("keyvalue", &name)).await?;
        Ok(Self::Local(LocalBucket { dir, read_only }))
    }

    /// A value with its version, which changes with every write.
    pub(super) async fn entry(&self, key: String) -> Result<Option<Entry>, Error> {
        match self {
            Self::Local(bucket) => bucket.read(move |dir| dir.map_or(Ok(None), |dir| entry(dir, &key))).await,
            Self::Shared(bucket) => bucket.entry(&key).await,
            #[cfg(feature = "services")]
            Self::Redis(bucket) => bucket.entry(&key).await,
        }
    }

    pub(super) async fn get(&self, key: String) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.get_many(vec![key]).await?.pop().and_then(|(_, value)| value))
    }

    /// The keys as they were given, each with its value.
    pub(super) async fn get_many(&self, keys: Vec<String>) -> Result<Vec<(String, Option<Vec<u8>>)>, Error> {
        match self {
            Self::Local(bucket) => {
                let read = move |dir: Option<&Dir>| {
                    let mut found = Found::default();
                    for key in keys {
                        let value = dir.map_or(Ok(None), |dir| dir.read(&key, VALUE_BYTES_MAX))?;
                        found.add(key, value)?;
                    }
                    Ok(found.pairs)
                };
                bucket.read(read).await
            }
            Self::Shared(bucket) => {
                let mut found = Found::default();
                for key in keys {
                    let value = bucket.entry(&key).await?.map(|entry| entry.value);
                    found.add(key, value)?;
                }
                Ok(found.pairs)
            }
            #[cfg(feature = "services")]
            Self::Redis(bucket) => {
                let values = bucket.values(&keys).await?;
                let mut found = Found::default();
                keys.into_iter().zip(values).try_for_each(|(key, value)| found.add(key, value))?;
                Ok(found.pairs)
            }
        }
    }

    pub(super) async fn exists(&self, key: String) -> Result<bool, Error> {
        match self {
            Self::Local(bucket) => {
                bucket.read(move |dir| dir.map_or(Ok(false), |dir| Ok(dir.open(&key)?.is_some()))).await
            }
            Self::Shared(bucket) => Ok(bucket.entry(&key).await?.is_some()),
            #[cfg(feature = "services")]
            Self::Redis(bucket) => bucket.exists(&key).await,
        }
    }

    /// All keys, in order.
    pub(super) async fn keys(&self) -> Result<Vec<String>, Error> {
        match self {
            Self::Local(bucket) => bucket.read(|dir| dir.map_or(Ok(Vec::new()), Dir::names)).await,
            Self::Shared(bucket) => bucket.keys().await,
            #[cfg(feature = "services")]
            Self::Redis(bucket) => bucket.keys().await,
        }
    }

    pub(super) async fn set_many(&self, pairs: Vec<(String, Vec<u8>)>) -> Result<(), Error> {
        match self {
            Self::Local(bucket) => {
                let set_all = move |dir: &Dir, locked: &Locked| {
                    pairs.iter().try_for_each(|(key, value)| set(dir, key, value, locked))
                };
                bucket.change(set_all).await
            }
            Self::Shared(bucket) => {
                let changes: Vec<_> = pairs.into_iter().map(|(key, value)| (key, Some(value.into()))).collect();
                bucket.change(&changes).await
            }
            #[cfg(feature = "services")]
            Self::Redis(bucket) => {
                pairs.iter().try_for_each(|(_, value)| check_size(value))?;
                bucket.set_many(pairs).await
            }
        }
    }

    pub(super) async fn delete_many(&self, keys: Vec<String>) -> Result<(), Error> {
        match self {
            Self::Local(bucket) => {
                let delete =
                    move |dir: &Dir, locked: &Locked| keys.iter().try_for_each(|key| Ok(dir.remove(key, locked)?));
                bucket.change(delete).await
            }
            Self::Shared(bucket) => {
                let changes: Vec<_> = keys.into_iter().map(|key| (key, None)).collect();
                bucket.change(&changes).await
            }
            #[cfg(feature = "services")]
            Self::Redis(bucket) => bucket.delete_many(&keys).await,
        }
    }

    /// Puts what `next` makes of a value, about so many bytes, in its place, as if nobody else did anything meanwhile.
    async fn update<T: Send + 'static>(
        &self,
        key: String,
        bytes: usize,
        next: impl Fn(Option<Entry>) -> Result<Next<T>, Error> + Send + Sync + 'static,
    ) -> Result<T, Error> {
        match self {
            Self::Local(bucket) => {
                let update = move |dir: &Dir, locked: &Locked| {
                    let (value, told) = next(entry(dir, &key)?)?;
                    if let Some(value) = value {
                        set(dir, &key, &value, locked)?;
                    }
                    Ok(told)
                };
                bucket.change(update).await
            }
            Self::Shared(bucket) => bucket.update(&key, bytes, next).await,
            #[cfg(feature = "services")]
            Self::Redis(bucket) => {
                let checked = |current| {
                    let (value, result) = next(current)?;
                    value.as_deref().map(check_size).transpose()?;
                    Ok((value, result))
                };
                bucket.update(&key, checked).await
            }
        }
    }

    /// Adds to the number that is written in decimal digits; one that is not there is 0.
    pub(super) async fn increment<T>(
        &self,
        key: String,
        add: impl Fn(T) -> Option<T> + Send + Sync + 'static,
    ) -> Result<T, Error>
    where
        T: FromStr + ToString + Send + 'static,
    {
        // Redis adds by itself, so writers of one counter do not conflict.
        #[cfg(feature = "services")]
        if let Self::Redis(bucket) = self {
            let out_of_range = || Error::Other(format!("`{key}` is out of range"));
            let delta = "0".parse().ok().and_then(add).ok_or_else(out_of_range)?.to_string();
            return bucket.increment(&key, &delta).await?.to_string().parse().map_err(|_| out_of_range());
        }
        let name = key.clone();
        let increment = move |old: Option<Entry>| {
            let old = old.map_or_else(|| b"0".to_vec(), |old| old.value);
            let sum = std::str::from_utf8(&old).ok().and_then(|old| add(old.trim().parse().ok()?));
            let sum = sum.ok_or_else(|| Error::Other(format!("`{name}` is not a number, or is too large")))?;
            Ok((Some(sum.to_string().into()), sum))
        };
        self.update(key, 0, increment).await
    }

    /// Replaces a value that still is the one that was seen; else gives what is there.
    pub(super) async fn swap(&self, key: String, last: ValueDigest, value: Vec<u8>) -> Result<Swapped, Error> {
        let digest = |entry: Option<&Entry>| seen(entry.map(|entry| &entry.value[..]));
        Ok(match self.set_if(key, value, move |current| digest(current) == last).await? {
            Ok(()) => Swapped::Yes,
            Err(current) => Swapped::No(digest(current.as_ref())),
        })
    }

    /// Writes a value if `holds` is true of the current entry; otherwise returns that entry.
    pub(super) async fn set_if(
        &self,
        key: String,
        value: Vec<u8>,
        holds: impl Fn(Option<&Entry>) -> bool + Send + Sync + 'static,
    ) -> Result<Result<(), Option<Entry>>, Error> {
        let bytes = value.len();
        let value = Bytes::from(value);
        let next = move |current: Option<Entry>| {
            Ok(if holds(current.as_ref()) { (Some(value.clone()), Ok(())) } else { (None, Err(current)) })
        };
        self.update(key, bytes, next).await
    }
}

/// Every write creates a new file with an exact modification time, so these two identify a version.
fn entry(dir: &Dir, key: &str) -> io::Result<Option<Entry>> {
    let Some(file) = dir.open(key)? else { return Ok(None) };
    let meta = file.metadata()?;
    let version = format!("{:x}-{:x}-{:x}", meta.ino(), meta.mtime(), meta.mtime_nsec());
    Ok(Some(Entry { value: read_at_most(&dir.volume, &file, VALUE_BYTES_MAX)?, version }))
}

/// What is found under several keys.
#[derive(Default)]
struct Found {
    pairs: Vec<(String, Option<Vec<u8>>)>,
    bytes: usize,
}

impl Found {
    fn add(&mut self, key: String, value: Option<Vec<u8>>) -> io::Result<()> {
        self.bytes += value.as_ref().map_or(0, Vec::len);
        if self.bytes > VALUE_BYTES_MAX {
            return Err(io::Error::other(format!(
                "query result exceeds limit of {VALUE_BYTES_MAX} bytes: request fewer values at a time"
            )));
        }
        self.pairs.push((key, value));
        Ok(())
    }
}

impl LocalBucket {
    /// Reads from its directory, if it has one.
    async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(Option<&Dir>) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let dir = self.dir.clone();
        Ok(blocking(move || work(dir.as_deref())).await?)
    }

    /// Changes it while nobody else does.
    async fn change<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Dir, &Locked) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        match &self.dir {
            Some(dir) if !self.read_only => stores::change(dir, work).await?,
            _ => Err(Error::AccessDenied),
        }
    }
}

fn set(dir: &Dir, key: &str, value: &[u8], locked: &Locked) -> Result<(), Error> {
    check_size(value)?;
    Ok(dir.write(key, value, locked)?)
}

pub(super) fn check_size(value: &[u8]) -> Result<(), Error> {
    if value.len() > VALUE_BYTES_MAX {
        return Err(Error::Other(format!("a value may be at most {VALUE_BYTES_MAX} bytes, got {}", value.len())));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use dhow_host::{Answer, BucketId, Change, ClusterBuckets};

    use super::*;
    use crate::drafts::keyvalue::shared::CALLS_MAX;
    use dhow_runtime_contract::Mount;
    use dhow_types::Uid;
    use parking_lot::Mutex;
    use std::collections::BTreeMap;
    use std::path::Path;
    use std::time::Duration;
    use tokio::sync::Semaphore;
    use tokio::task::{JoinSet, yield_now};

    fn stores(root: &Path, read_only: bool) -> Arc<Stores> {
        let mount = Mount {
            host: root.to_owned(),
            below: Default::default(),
            guest: "/x".into(),
            read_only,
            volume: Some("data".into()),
            is_persistent: false,
        };
        Arc::new(Stores::new([(&mount, None)], None, Arc::default()))
    }

    async fn local(root: &Path, read_only: bool, name: &str) -> Result<Bucket, Error> {
        Bucket::open(stores(root, read_only), None, name.to_owned()).await
    }

    /// How a cluster answers.
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Mood {
        /// After a moment, in which others may be faster.
        Well,
        /// Never.
        Away,
        /// That somebody else was faster.
        Contended,
    }

    #[derive(Debug)]
    struct Cluster {
        mood: Mood,
        entries: Mutex<BTreeMap<(BucketId, String), Entry>>,
        /// What pods asked to change: keys, and bytes of values.
        charged: Mutex<Vec<(usize, usize)>>,
        /// How long they have to wait, each time once.
        wait: Duration,
        /// How many calls there may be at a time.
        calls: Arc<Semaphore>,
    }

    impl Cluster {
        fn new(mood: Mood, containers: usize) -> Arc<Self> {
            let calls = Arc::new(Semaphore::new(containers * CALLS_MAX));
            Arc::new(Self { mood, entries: Mutex::default(), charged: Mutex::default(), wait: Duration::ZERO, calls })
        }

        /// What a container of its own opens there.
        async fn open(self: &Arc<Self>, namespace: &str, names: &[&str]) -> Vec<Bucket> {
            let shared = Arc::new(Shared::new(self.clone(), namespace.to_owned(), Uid::new("uid")));
            let mut buckets = Vec::new();
            for name in names {
                buckets.push(Bucket::open(Arc::default(), Some(shared.clone()), (*name).to_owned()).await.unwrap());
            }
            buckets
        }

        fn answer<T: Send + 'static>(&self, value: T) -> Answer<T> {
            let calls = self.calls.clone();
            let mood = self.mood;
            Box::pin(async move {
                let _call = calls.try_acquire().expect("a container has few calls at a time");
                if mood == Mood::Away {
                    std::future::pending::<()>().await;
                }
                yield_now().await;
                Ok(value)
            })
        }
    }

    fn put(entries: &mut BTreeMap<(BucketId, String), Entry>, at: (BucketId, String), value: &[u8]) {
        let version = entries.get(&at).map_or(1, |there| there.version.parse::<u64>().unwrap() + 1).to_string();
        entries.insert(at, Entry { value: value.to_vec(), version });
    }

    impl ClusterBuckets for Cluster {
        fn read(&self, bucket: &BucketId, key: &str) -> Answer<Option<Entry>> {
            self.answer(self.entries.lock().get(&(bucket.clone(), key.to_owned())).cloned())
        }

        fn write(&self, bucket: &BucketId, key: &str, value: Bytes, seen: Option<String>) -> Answer<bool> {
            let mut entries = self.entries.lock();
            let at = (bucket.clone(), key.to_owned());
            let there = entries.get(&at).map(|entry| entry.version.clone());
            let is_first = there == seen && self.mood != Mood::Contended;
            if is_first {
                put(&mut entries, at, &value);
            }
            self.answer(is_first)
        }

        fn change(&self, bucket: &BucketId, changes: &[Change]) -> Answer<bool> {
            let mut entries = self.entries.lock();
            let is_first = self.mood != Mood::Contended;
            for (key, value) in changes.iter().filter(|_| is_first) {
                let at = (bucket.clone(), key.clone());
                match value {
                    Some(value) => put(&mut entries, at, value),
                    None => drop(entries.remove(&at)),
                }
            }
            self.answer(is_first)
        }

        fn charge(&self, _: &Uid, keys: usize, bytes: usize) -> Duration {
            let mut charged = self.charged.lock();
            charged.push((keys, bytes));
            if charged.len() % 2 == 1 { self.wait } else { Duration::ZERO }
        }

        fn keys(&self, bucket: &BucketId) -> Answer<Vec<String>> {
            let entries = self.entries.lock();
            self.answer(entries.keys().filter(|(of, _)| of == bucket).map(|(_, key)| key.clone()).rev().collect())
        }
    }

    #[tokio::test]
    async fn a_bucket_is_a_volume_and_lasts() {
        let root = tempfile::tempdir().unwrap();
        assert_eq!(local(root.path(), false, "other").await.err(), Some(Error::NoSuchStore));
        let no_place = local(root.path(), false, "default").await.err();
        assert_eq!(no_place, Some(Error::NoSuchStore), "there is no place for it");
        let never_written = local(root.path(), true, "data").await.unwrap();
        assert_eq!((never_written.get("a".into()).await, never_written.keys().await), (Ok(None), Ok(Vec::new())));
        let bucket = local(root.path(), false, "data").await.unwrap();
        bucket.set_many(vec![("a".into(), b"1".to_vec()), ("b".into(), b"2".to_vec())]).await.unwrap();
        bucket.delete_many(vec!["b".into(), "c".into()]).await.unwrap();
        let again = local(root.path(), true, "data").await.unwrap();
        assert_eq!((again.get("a".into()).await, again.exists("b".into()).await), (Ok(Some(b"1".to_vec())), Ok(false)));
        assert_eq!(again.set_many(vec![("a".into(), Vec::new())]).await, Err(Error::AccessDenied));
        bucket.set_many(vec![("large".into(), vec![1; VALUE_BYTES_MAX])]).await.unwrap();
        assert!(bucket.get("large".into()).await.is_ok_and(|value| value.is_some()));
        let together = bucket.get_many(vec!["large".into(), "a".into()]).await;
        assert!(matches!(&together, Err(Error::Other(why)) if why.contains("request fewer")), "too much to hold");
    }

    #[tokio::test]
    async fn what_is_no_volume_is_the_namespaces_if_the_pod_shares_it() {
        let root = tempfile::tempdir().unwrap();
        let cluster = Cluster::new(Mood::Well, 5);
        let writer = cluster.open("a", &["x"]).await.remove(0);
        let other = cluster.open("a", &["y"]).await.remove(0);
        writer.set_many(vec![("b".into(), b"1".to_vec()), ("c".into(), Vec::new())]).await.unwrap();
        writer.set_many(vec![("a".into(), Vec::new()), ("b".into(), b"2".to_vec())]).await.unwrap();
        writer.delete_many(vec!["a".into(), "nothing".into()]).await.unwrap();
        let shared = Arc::new(Shared::new(cluster.clone(), "a".to_owned(), Uid::new("uid")));
        let on_volume = Bucket::open(stores(root.path(), false), Some(shared), "data".to_owned()).await.unwrap();
        let reader = cluster.open("a", &["x"]).await.remove(0);
        let foreign = cluster.open("b", &["x"]).await.remove(0);
        for (name, bucket, keys, value) in [
            ("another container's", &reader, vec!["b", "c"], Some(b"2".to_vec())),
            ("another bucket", &other, vec![], None),
            ("another namespace", &foreign, vec![], None),
            ("a volume", &on_volume, vec![], None),
        ] {
            let there = value.is_some();
            assert_eq!(bucket.keys().await.unwrap(), keys, "{name}");
            assert_eq!(bucket.get_many(vec!["b".into()]).await, Ok(vec![("b".into(), value)]), "{name}");
            assert_eq!(bucket.exists("b".into()).await, Ok(there), "{name}");
        }
    }

    #[tokio::test]
    async fn changes_of_one_key_follow_one_another() {
        let root = tempfile::tempdir().unwrap();
        let mut on_volume = Vec::new();
        for _ in 0..4 {
            on_volume.push(local(root.path(), false, "data").await.unwrap());
        }
        let cluster = Cluster::new(Mood::Well, 2);
        // Two containers; one of them has more to ask than it may at a time.
        let mut shared = cluster.open("a", &["data"]).await;
        shared.extend(cluster.open("a", &["data"; 2 * CALLS_MAX]).await);
        for buckets in [on_volume, shared] {
            let bucket = buckets[0].clone();
            let count = buckets.len() * 10;
            let mut tasks = JoinSet::new();
            for bucket in buckets {
                tasks.spawn(async move {
                    for _ in 0..10 {
                        bucket.increment("n".into(), |old: i64| old.checked_add(1)).await.unwrap();
                    }
                });
            }
            tasks.join_all().await;
            assert_eq!(bucket.get("n".into()).await, Ok(Some(count.to_string().into_bytes())));
            assert!(bucket.increment("n".into(), |old: i64| old.checked_add(i64::MAX)).await.is_err());
            let below = -(count as i64) - 10;
            assert_eq!(bucket.increment("n".into(), move |old: i64| old.checked_add(below)).await, Ok(-10));
            assert!(bucket.increment("n".into(), |old: u64| old.checked_add(1)).await.is_err());
            let old = seen(Some(b"-10"));
            let new = b"y".to_vec();
            assert_eq!(bucket.swap("n".into(), None, new.clone()).await, Ok(Swapped::No(old)));
            assert_eq!(bucket.swap("n".into(), old, new.clone()).await, Ok(Swapped::Yes));
            assert_eq!(bucket.swap("m".into(), None, new).await, Ok(Swapped::Yes));
            assert_eq!(bucket.keys().await.unwrap(), ["m", "n"]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_cluster_that_does_not_answer_is_an_error_for_all_who_wait() {
        let late = || Error::Other("the cluster did not respond within 10 s".to_owned());
        for mood in [Mood::Away, Mood::Contended] {
            let bucket = Cluster::new(mood, 1).open("a", &["x"]).await.remove(0);
            let mut tasks = JoinSet::new();
            for _ in 0..3 * CALLS_MAX {
                let bucket = bucket.clone();
                tasks.spawn(async move { bucket.increment("n".into(), |old: i64| old.checked_add(1)).await });
            }
            assert!(tasks.join_all().await.into_iter().all(|end| end == Err(late())), "{mood:?}");
            let read = bucket.get("n".into()).await;
            assert_eq!(read, if mood == Mood::Away { Err(late()) } else { Ok(None) }, "{mood:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pod_that_writes_too_fast_waits_and_hears_of_no_error() {
        let mut cluster = Cluster::new(Mood::Well, 1);
        Arc::get_mut(&mut cluster).unwrap().wait = Duration::from_secs(60);
        let bucket = cluster.open("a", &["x"]).await.remove(0);
        let begin = tokio::time::Instant::now();
        bucket.set_many(vec![("a".into(), b"12".to_vec()), ("b".into(), b"3".to_vec())]).await.unwrap();
        bucket.delete_many(vec!["a".into()]).await.unwrap();
        assert_eq!(bucket.increment("b".into(), |old: i64| old.checked_add(7)).await, Ok(10));
        assert_eq!(bucket.swap("b".into(), seen(Some(b"10")), b"four".to_vec()).await, Ok(Swapped::Yes));
        assert!(begin.elapsed() >= 4 * cluster.wait);
        // Reading costs nothing.
        assert_eq!(bucket.keys().await.unwrap(), ["b"]);
        let asked = [(2, 3), (1, 0), (1, 0), (1, 4)].map(|change| [change; 2]);
        assert_eq!(*cluster.charged.lock(), asked.as_flattened());
    }
}
