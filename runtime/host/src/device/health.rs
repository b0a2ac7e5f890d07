//! Runs the health checks of interfaces.

use std::sync::Arc;
use std::time::Duration;

use dhow_tasks::{BoxFuture, Duties, Shares, boxed};

use super::Interface;
use super::data::{Data, WitType};
use super::drivers::{self, CHORE_MAX, Pool, Work};

/// The pause between two checks of a device.
const PAUSE: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) struct HealthCheck {
    pub(super) device: String,
    /// Its future returns a `Result<(), String>`.
    pub(super) start: Arc<dyn Fn() -> BoxFuture<'static, Data> + Send + Sync>,
}

/// Returns an endless task for each health check, which records its failures in `duties`.
pub fn health_checks(interfaces: &[Interface], duties: &Duties) -> Vec<BoxFuture<'static, ()>> {
    let mut tasks = Vec::new();
    for interface in interfaces {
        for check in &interface.health_checks {
            let duty = format!("the device `{}` of `{}`", check.device, interface.name);
            tasks.push(boxed(watch(check.clone(), interface.pool, duty, duties.clone())));
        }
    }
    tasks
}

async fn watch(check: HealthCheck, pool: Pool, duty: String, duties: Duties) {
    // A check that hangs keeps this thread, and the later ones time out.
    let thread = Shares::new(1);
    loop {
        let outcome = drivers::run(Work::in_pool(pool, (check.start)()), &thread, "", Some(CHORE_MAX)).await;
        let problem = match outcome {
            Ok(data) => Result::<(), String>::from_data(data).and_then(Result::err),
            Err(failure) => Some(failure.to_string()),
        };
        match problem {
            Some(problem) => duties.raise(&duty, format!("{duty} is unhealthy: {problem}")),
            None => duties.clear(&duty),
        }
        tokio::time::sleep(PAUSE).await;
    }
}
