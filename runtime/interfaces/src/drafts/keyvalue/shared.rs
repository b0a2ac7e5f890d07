//! Buckets that the containers of a namespace share on all nodes; the cluster stores them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dhow_host::{BucketId, Change, ClusterBuckets, Entry, Guest};
use dhow_types::Uid;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::{Error, Next};
use crate::stores::WRITE_RETRY;

/// What a container asks of the cluster at a time; its other guests wait. The control nodes have others to serve.
pub(super) const CALLS_MAX: usize = 4;
/// How long one call may take, with the wait for the container's other calls and for those who change it as well. A cluster
/// that elects a leader takes less; the guest hears of one that is away.
const CALL_MAX: Duration = Duration::from_secs(10);

/// What a container needs for the buckets of its namespace.
#[derive(Debug)]
pub(crate) struct Shared {
    cluster: Arc<dyn ClusterBuckets>,
    namespace: String,
    pod: Uid,
    turns: Semaphore,
    /// Whoever wants to write waits in line until the Pod may.
    line: Semaphore,
}

impl Shared {
    /// Returns the client of the guest's container, if the cluster stores its buckets.
    pub(super) fn of(guest: &Guest) -> Option<Arc<Self>> {
        let cluster = guest.services.buckets.as_ref()?;
        let pod = guest.net().identity();
        let create = || Self::new(cluster.clone(), pod.namespace.clone(), pod.uid.clone());
        Some(guest.services.bucket_client.get_or_init(create))
    }

    #[expect(clippy::disallowed_methods, reason = "one for each container")]
    pub(crate) fn new(cluster: Arc<dyn ClusterBuckets>, namespace: String, pod: Uid) -> Self {
        Self { cluster, namespace, pod, turns: Semaphore::new(CALLS_MAX), line: Semaphore::new(1) }
    }
}

/// One of these buckets.
#[derive(Clone)]
pub(super) struct SharedBucket {
    of: Arc<Shared>,
    id: Arc<BucketId>,
}

impl SharedBucket {
    pub(super) fn new(of: Arc<Shared>, name: String) -> Self {
        let id = Arc::new(BucketId { namespace: of.namespace.clone(), name });
        Self { of, id }
    }

    /// What the cluster answers, or that it did not.
    async fn call<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let in_turn = async {
            let _turn = self.of.turns.acquire().await.expect("the semaphore is never closed");
            work.await
        };
        let late = |_| Err(Error::Other(format!("the cluster did not respond within {} s", CALL_MAX.as_secs())));
        timeout(CALL_MAX, in_turn).await.unwrap_or_else(late)
    }

    pub(super) async fn entry(&self, key: &str) -> Result<Option<Entry>, Error> {
        self.call(async { Ok(self.of.cluster.read(&self.id, key).await?) }).await
    }

    pub(super) async fn keys(&self) -> Result<Vec<String>, Error> {
        let mut keys = self.call(async { Ok(self.of.cluster.keys(&self.id).await?) }).await?;
        keys.sort_unstable();
        Ok(keys)
    }

    /// Makes all changes together, or none.
    pub(super) async fn change(&self, changes: &[Change]) -> Result<(), Error> {
        if changes.is_empty() {
            return Ok(());
        }
        self.wait(changes.len(), changes.iter().flat_map(|(_, value)| value).map(Bytes::len).sum()).await;
        self.retry_on_conflict(|| async { Ok(self.of.cluster.change(&self.id, changes).await?.then_some(())) }).await
    }

    /// Puts what `next` makes of a value, about so many bytes, in its place; again if somebody else was faster.
    pub(super) async fn update<T: Send>(
        &self,
        key: &str,
        bytes: usize,
        next: impl Fn(Option<Entry>) -> Result<Next<T>, Error> + Send + Sync,
    ) -> Result<T, Error> {
        self.wait(1, bytes).await;
        self.retry_on_conflict(|| async {
            let found = self.of.cluster.read(&self.id, key).await?;
            let version = found.as_ref().map(|entry| entry.version.clone());
            let (value, told) = next(found)?;
            let Some(value) = value else { return Ok(Some(told)) };
            Ok(self.of.cluster.write(&self.id, key, value, version).await?.then_some(told))
        })
        .await
    }

    /// Waits until the Pod may write. That may take longer than an answer, and is no error.
    async fn wait(&self, keys: usize, bytes: usize) {
        let _first = self.of.line.acquire().await.expect("the semaphore is never closed");
        loop {
            let wait = self.of.cluster.charge(&self.of.pod, keys, bytes);
            // Even the shortest sleep takes a millisecond.
            if wait.is_zero() {
                return;
            }
            sleep(wait).await;
        }
    }

    /// Retries `once` until it does not conflict with another writer.
    async fn retry_on_conflict<T, F: Future<Output = Result<Option<T>, Error>>>(
        &self,
        once: impl Fn() -> F,
    ) -> Result<T, Error> {
        let work = async {
            let mut backoff = WRITE_RETRY;
            loop {
                if let Some(done) = once().await? {
                    return Ok(done);
                }
                sleep(backoff.next_delay()).await;
            }
        };
        self.call(work).await
    }
}
