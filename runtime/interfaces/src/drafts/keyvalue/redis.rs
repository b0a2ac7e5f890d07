//! Buckets on a Redis server: each key is a string key there, after the bucket's prefix.

use std::sync::Arc;
use std::time::Duration;

use dhow_host::{Entry, Services};
use redis::{Cmd, FromRedisValue, Value, cmd};
use sha2::{Digest, Sha256};
use tokio::time::{Instant, sleep};

use super::{Error, Next};
use crate::services::broker::{Budget, Charge};
use crate::services::pool::{Lease, Pool};
use crate::services::redis::connection::{Address, Connection, Failure};
use crate::services::redis::session::argument_bytes;
use crate::stores::WRITE_RETRY;
use crate::stores::external::Setting;
use crate::stores::names::encode;

/// Maximum time for which a conditional write is retried while other writers get ahead of it.
const CONTENDED_MAX: Duration = Duration::from_secs(10);
/// Keys that Redis examines for one `SCAN`.
const SCAN_COUNT: usize = 1000;

#[derive(Clone)]
pub(super) struct RedisBucket {
    services: Arc<Services>,
    address: Arc<Address>,
    /// Empty for a bucket with a database of its own, else its name and a colon.
    prefix: Arc<str>,
}

/// The commands of one operation. Dropping it closes the connection, which may be in a transaction.
struct Operation {
    lease: Lease<Connection>,
    charge: Charge,
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Self::Other(failure.to_string())
    }
}

impl RedisBucket {
    /// Checks the settings. The first operation connects.
    pub(super) fn new(services: Arc<Services>, setting: &Setting<'_>, name: &str) -> Result<Self, Error> {
        let invalid = |why| Error::Other(format!("`{}` is invalid: {why}", setting.variable));
        let address = Arc::new(Address::parse(setting.url).map_err(invalid)?);
        // The encoded name has no colon and no wildcard, so no bucket sees the keys of another.
        let prefix = if setting.is_dedicated { String::new() } else { format!("{}:", encode(name)?) };
        Ok(Self { services, address, prefix: prefix.into() })
    }

    pub(super) async fn entry(&self, key: &str) -> Result<Option<Entry>, Error> {
        Ok(self.once::<Option<Vec<u8>>>(cmd("GET").arg(self.key(key))).await?.map(entry))
    }

    /// Returns one value for each key.
    pub(super) async fn values(&self, keys: &[String]) -> Result<Vec<Option<Vec<u8>>>, Error> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let values: Vec<_> = self.once(&self.with_keys("MGET", keys)).await?;
        if values.len() != keys.len() {
            return Err(Failure::Reply("it has the wrong number of values".to_owned()).into());
        }
        Ok(values)
    }

    pub(super) async fn exists(&self, key: &str) -> Result<bool, Error> {
        Ok(self.once::<String>(cmd("TYPE").arg(self.key(key))).await? == "string")
    }

    /// Returns all keys, sorted. The budget for replies bounds their size and the number of commands.
    pub(super) async fn keys(&self) -> Result<Vec<String>, Error> {
        let mut operation = self.begin().await?;
        let mut keys = Vec::new();
        let mut cursor = 0_u64;
        loop {
            let mut scan = cmd("SCAN");
            scan.arg(cursor).arg("MATCH").arg(self.key("*")).arg("COUNT").arg(SCAN_COUNT).arg("TYPE").arg("string");
            let page: Vec<Vec<u8>>;
            (cursor, page) = operation.call(&scan).await?;
            let name = |key: &Vec<u8>| Some(str::from_utf8(key).ok()?.strip_prefix(&*self.prefix)?.to_owned());
            keys.extend(page.iter().filter_map(name));
            if cursor == 0 {
                break;
            }
        }
        operation.lease.release();
        keys.sort_unstable();
        // `SCAN` may return a key twice.
        keys.dedup();
        Ok(keys)
    }

    pub(super) async fn set_many(&self, pairs: Vec<(String, Vec<u8>)>) -> Result<(), Error> {
        if pairs.is_empty() {
            return Ok(());
        }
        let mut set = cmd("MSET");
        for (key, value) in pairs {
            set.arg(self.key(&key)).arg(value);
        }
        self.once(&set).await
    }

    /// Writes a value that expires. Returns `false` if `only_new` is set and the key exists.
    pub(super) async fn set_expiring(
        &self,
        key: &str,
        value: &[u8],
        ttl_ms: u64,
        only_new: bool,
    ) -> Result<bool, Error> {
        let mut set = cmd("SET");
        set.arg(self.key(key)).arg(value).arg("PX").arg(ttl_ms).arg(only_new.then_some("NX"));
        Ok(self.once::<Value>(&set).await? != Value::Nil)
    }

    pub(super) async fn delete_many(&self, keys: &[String]) -> Result<(), Error> {
        if keys.is_empty() { Ok(()) } else { self.once(&self.with_keys("DEL", keys)).await }
    }

    /// Adds a decimal number, and returns the sum.
    pub(super) async fn increment(&self, key: &str, delta: &str) -> Result<i64, Error> {
        self.once(cmd("INCRBY").arg(self.key(key)).arg(delta)).await
    }

    /// Replaces a value with the result of `next`, and starts again if another client changes it meanwhile.
    pub(super) async fn update<T>(
        &self,
        key: &str,
        next: impl Fn(Option<Entry>) -> Result<Next<T>, Error>,
    ) -> Result<T, Error> {
        let key = self.key(key);
        let deadline = Instant::now() + CONTENDED_MAX;
        let mut backoff = WRITE_RETRY;
        loop {
            let mut operation = self.begin().await?;
            operation.call::<()>(cmd("WATCH").arg(&key)).await?;
            let (value, result) = next(operation.call::<Option<Vec<u8>>>(cmd("GET").arg(&key)).await?.map(entry))?;
            let is_done = match value {
                None => operation.call::<()>(&cmd("UNWATCH")).await.map(|()| true)?,
                Some(value) => {
                    operation.call::<()>(&cmd("MULTI")).await?;
                    operation.call::<()>(cmd("SET").arg(&key).arg(&value[..]).arg("KEEPTTL")).await?;
                    operation.call::<Value>(&cmd("EXEC")).await? != Value::Nil
                }
            };
            operation.lease.release();
            if is_done {
                return Ok(result);
            }
            if Instant::now() >= deadline {
                return Err(Error::Other(format!("other writers changed the key for {} s", CONTENDED_MAX.as_secs())));
            }
            sleep(backoff.next_delay()).await;
        }
    }

    fn key(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }

    fn with_keys(&self, name: &str, keys: &[String]) -> Cmd {
        let mut command = cmd(name);
        for key in keys {
            command.arg(self.key(key));
        }
        command
    }

    async fn once<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, Error> {
        let mut operation = self.begin().await?;
        let reply = operation.call(command).await?;
        operation.lease.release();
        Ok(reply)
    }

    /// The address is from the Pod's configuration, so `allowed_outbound_hosts` need not cover it.
    async fn begin(&self) -> Result<Operation, Failure> {
        let budget = Budget::of(&self.services);
        let pool = self.services.state.get_or_init(Pool::<Connection>::default);
        let lease = pool.get(&self.address, Connection::open(&self.services.dialer, &self.address, &budget)).await?;
        Ok(Operation { lease, charge: budget.charge(0)? })
    }
}

impl Operation {
    async fn call<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T, Failure> {
        self.charge.grow(argument_bytes(command))?;
        let reply = self.lease.call(command, &mut self.charge).await?;
        // The decoder's error would quote the whole reply.
        T::from_redis_value(reply).map_err(|_| Failure::Reply("it has the wrong type".to_owned()))
    }
}

/// Redis keeps no versions, so the value's digest stands in for one.
fn entry(value: Vec<u8>) -> Entry {
    Entry { version: hex::encode(Sha256::digest(&value)), value }
}
