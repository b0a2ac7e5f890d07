//! A guest's use of a pooled Redis connection, from `open` until it drops the resource.

use std::sync::Arc;

use dhow_host::Services;
use redis::{Arg, Cmd, Value};
use tokio::sync::Mutex;

use super::connection::{Address, Connection, Failure};
use crate::services::broker::{Budget, Charge};
use crate::services::pool::{Holder, Lease, Pool};

/// Commands that change how a connection treats later ones. After one of them, it does not return to the pool.
const STATEFUL: &str = "ASKING AUTH CLIENT HELLO MONITOR MULTI PSUBSCRIBE PSYNC PUNSUBSCRIBE QUIT READONLY READWRITE \
                        REPLCONF RESET SCRIPT SELECT SSUBSCRIBE SUBSCRIBE SUNSUBSCRIBE SYNC UNSUBSCRIBE WATCH";

/// Connections that a container's instances may have open: eight for each of its 128 concurrent requests, and a tenth
/// of what Redis accepts by default. Further callers wait.
const CONNECTIONS_MAX: usize = 1024;

/// Stores in Redis have another pool, so that open sessions and blocking commands cannot stall them.
struct SessionPool(Arc<Pool<Connection>>);

pub(super) struct Session {
    budget: Arc<Budget>,
    /// Commands run one at a time. A command takes the lease, so that a failed or canceled one closes the connection.
    state: Mutex<State>,
}

struct State {
    lease: Option<Lease<Connection>>,
    is_reusable: bool,
}

impl Session {
    pub(super) async fn open(services: Arc<Services>, holder: Arc<Holder>, address: String) -> Result<Self, Failure> {
        let budget = Budget::of(&services);
        let _charge = budget.charge(address.len())?;
        let address = Address::parse(&address)?;
        services.dialer.check(address.endpoint.scheme, &address.endpoint.host, address.endpoint.port)?;
        let pool = services.state.get_or_init(|| SessionPool(Arc::new(Pool::new(CONNECTIONS_MAX))));
        let lease = pool.0.hold(&holder, &address, Connection::open(&services.dialer, &address, &budget)).await?;
        Ok(Self { budget, state: Mutex::new(State { lease: Some(lease), is_reusable: true }) })
    }

    /// Runs a command. The charge covers the reply.
    pub(super) async fn call(&self, command: Cmd) -> Result<(Value, Charge), Failure> {
        let mut charge = self.budget.charge(argument_bytes(&command))?;
        let mut state = self.state.lock().await;
        let mut lease = state.lease.take().ok_or(Failure::Closed)?;
        let name = words(&command).next().unwrap_or_default();
        state.is_reusable &= !STATEFUL.split(' ').any(|stateful| stateful.as_bytes().eq_ignore_ascii_case(name));
        let reply = lease.call(&command, &mut charge).await;
        if matches!(reply, Ok(_) | Err(Failure::Server(_))) {
            state.lease = Some(lease);
        }
        Ok((reply?, charge))
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let State { lease, is_reusable } = self.state.get_mut();
        if let Some(lease) = lease.take().filter(|_| *is_reusable) {
            lease.release();
        }
    }
}

/// The memory that a command holds.
pub(crate) fn argument_bytes(command: &Cmd) -> usize {
    words(command).map(|word| word.len() + size_of::<Arg<usize>>()).sum()
}

fn words(command: &Cmd) -> impl Iterator<Item = &[u8]> {
    command.args_iter().filter_map(|arg| if let Arg::Simple(word) = arg { Some(word) } else { None })
}
