//! Leader election with a Lease, as in client-go: one process leads, and the others wait until the Lease is released or
//! expires.

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::Api;
use kube::api::PostParams;
use kube::core::ObjectMeta;
use std::time::Duration;

const NAME: &str = "greeter";
const DURATION_S: i32 = 15;
const RENEW_AFTER: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// A process that wants to lead.
pub struct Candidate {
    leases: Api<Lease>,
    name: String,
}

impl Candidate {
    pub fn new(leases: Api<Lease>, name: &str) -> Candidate {
        Candidate { leases, name: name.to_owned() }
    }

    /// Returns as soon as this process leads.
    pub async fn wait(&self) -> kube::Result<()> {
        if self.take().await? {
            return Ok(());
        }
        eprintln!("another one leads");
        while !self.take().await? {
            tokio::time::sleep(RETRY_AFTER).await;
        }
        Ok(())
    }

    /// Leads until another one does.
    pub async fn keep(&self) -> kube::Result<()> {
        while self.take().await? {
            tokio::time::sleep(RENEW_AFTER).await;
        }
        Ok(())
    }

    /// Lets the next one lead at once.
    pub async fn release(&self) -> kube::Result<()> {
        let mut lease = self.leases.get(NAME).await?;
        if let Some(spec) = &mut lease.spec {
            spec.holder_identity = None;
        }
        self.leases.replace(NAME, &PostParams::default(), &lease).await.map(drop)
    }

    /// Takes or renews the Lease; `false` if another one has it.
    async fn take(&self) -> kube::Result<bool> {
        let now = Timestamp::now();
        let found = self.leases.get_opt(NAME).await?;
        let is_new = found.is_none();
        let mut lease = found.unwrap_or_else(|| Lease {
            metadata: ObjectMeta { name: Some(NAME.to_owned()), ..ObjectMeta::default() },
            spec: None,
        });
        let spec = lease.spec.get_or_insert_with(LeaseSpec::default);
        let has_run_out = spec
            .renew_time
            .as_ref()
            .is_none_or(|at| now.duration_since(at.0) > SignedDuration::from_secs(DURATION_S.into()));
        let holder = spec.holder_identity.as_deref().filter(|_| !has_run_out);
        if holder.is_some_and(|holder| holder != self.name) {
            return Ok(false);
        }
        if holder.is_none() {
            spec.acquire_time = Some(MicroTime(now));
            spec.lease_transitions = Some(spec.lease_transitions.map_or(0, |count| count + 1));
        }
        spec.holder_identity = Some(self.name.clone());
        spec.lease_duration_seconds = Some(DURATION_S);
        spec.renew_time = Some(MicroTime(now));
        let params = PostParams::default();
        let written = match is_new {
            true => self.leases.create(&params, &lease).await,
            false => self.leases.replace(NAME, &params, &lease).await,
        };
        match written {
            Ok(_) => Ok(true),
            // Another one was faster.
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(false),
            Err(error) => Err(error),
        }
    }
}
