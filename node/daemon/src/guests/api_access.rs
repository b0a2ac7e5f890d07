//! Creates a Pod's API credential files when one of its programs first accesses them.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dhow_agent::volumes::api_access;
use dhow_engine::{Answer, ApiAccess, ApiFiles};
use dhow_types::Uid;
use tokio::time::Instant;

use crate::collections::singleflight::Singleflight;
use crate::events::warning;
use crate::guests::credentials::{Credentials, LateCredentials};
use crate::volumes::set_up;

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
    credentials: LateCredentials,
    flights: Arc<Singleflight<Uid, Result<ApiFiles, String>>>,
}

impl fmt::Debug for AccessFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AccessFiles")
    }
}

impl AccessFiles {
    pub(crate) fn new(credentials: LateCredentials) -> Self {
        Self { credentials, flights: Arc::new(Singleflight::new()) }
    }
}

impl ApiAccess for AccessFiles {
    fn files(&self, pod: &Uid) -> Answer<ApiFiles> {
        let files = self.clone();
        let uid = pod.clone();
        Box::pin(async move {
            let credentials = files.credentials.get()?;
            files.flights.get(&uid, || make(&credentials, &uid)).await.map_err(io::Error::other)
        })
    }
}

async fn make(credentials: &Credentials, uid: &Uid) -> Result<ApiFiles, String> {
    let began = Instant::now();
    let mut pause = PAUSE_MIN;
    loop {
        let (pod, ips, volumes) = credentials
            .sandboxes
            .with(uid, |sandbox| (sandbox.pod.clone(), sandbox.ips, sandbox.volumes.clone()))
            .ok_or("the Pod no longer exists")?;
        let alone = api_access::alone(&pod);
        let made = set_up::make_on_demand(&credentials.mounter, uid, &alone, ips, &volumes).await;
        let why = match made {
            Ok(dir) => {
                let fresh_for = credentials.mounter.tokens.fresh_for(uid, &alone).min(FRESH_MAX);
                return Ok(ApiFiles { dir, fresh_for });
            }
            Err(why) => why,
        };
        // What was there before is good enough meanwhile.
        if volumes.has_late_files() || began.elapsed() + pause > TRIES_MAX {
            credentials.events.record(warning(&pod, uid, "FailedMount", why.clone()));
            return Err(why);
        }
        tokio::time::sleep(pause).await;
        pause *= 2;
    }
}
