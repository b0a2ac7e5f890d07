//! Creates a Pod's API credential files when one of its programs first accesses them.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dhow_agent::volumes::api_access;
use dhow_agent::{EventKind, PodEvent, PodRef};
use dhow_engine::{Answer, ApiAccess, ApiFiles};
use dhow_types::Uid;
use tokio::time::Instant;

use super::set_up;
use crate::clock;
use crate::shared::{LateShared, Shared};
use crate::singleflight::Singleflight;

/// How long a program waits for what cannot be had yet: a new namespace lacks the cluster's CA for a moment, and a control
/// node that is started anew answers after some seconds.
const TRIES_MAX: Duration = Duration::from_secs(10);
/// The first pause between two tries. It doubles each time.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// How long files are good that hold no token near its end. The cluster's CA changes once in years, and then the old one
/// counts for a while.
const FRESH_MAX: Duration = Duration::from_secs(10 * 60);

/// Makes the files of this node's pods.
#[derive(Clone)]
pub(crate) struct AccessFiles {
    shared: LateShared,
    flights: Arc<Singleflight<Uid, Result<ApiFiles, String>>>,
}

impl fmt::Debug for AccessFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AccessFiles")
    }
}

impl AccessFiles {
    pub(crate) fn new(shared: LateShared) -> Self {
        Self { shared, flights: Arc::new(Singleflight::new()) }
    }
}

impl ApiAccess for AccessFiles {
    fn files(&self, pod: &Uid) -> Answer<ApiFiles> {
        let (files, uid) = (self.clone(), pod.clone());
        Box::pin(async move {
            let shared = files.shared.get()?;
            files.flights.get(&uid, || make(&shared, &uid)).await.map_err(io::Error::other)
        })
    }
}

async fn make(shared: &Shared, uid: &Uid) -> Result<ApiFiles, String> {
    let (began, mut pause) = (Instant::now(), PAUSE_MIN);
    loop {
        let (pod, ips, volumes) = shared
            .sandboxes
            .with(uid, |sandbox| (sandbox.pod.clone(), sandbox.ips, sandbox.volumes.clone()))
            .ok_or("the Pod no longer exists")?;
        let alone = api_access::alone(&pod);
        let made = set_up::make_on_demand(shared, uid, &alone, ips, &volumes).await;
        let why = match made {
            Ok(dir) => {
                let fresh_for = shared.tokens.fresh_for(uid, &alone).min(FRESH_MAX);
                return Ok(ApiFiles { dir, fresh_for });
            }
            Err(why) => why,
        };
        // What was there before is good enough meanwhile.
        if volumes.has_late_files() || began.elapsed() + pause > TRIES_MAX {
            let text = |value: &Option<String>| value.clone().unwrap_or_default();
            let (namespace, name) = (text(&pod.metadata.namespace), text(&pod.metadata.name));
            shared.events.record(PodEvent {
                pod: PodRef { namespace, name, uid: uid.clone() },
                field: String::new(),
                kind: EventKind::Warning,
                reason: "FailedMount",
                message: why.clone(),
                at: clock::now(),
            });
            return Err(why);
        }
        tokio::time::sleep(pause).await;
        pause *= 2;
    }
}
