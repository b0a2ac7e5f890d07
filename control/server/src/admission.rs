//! Admission: runs writes through the store's write loop with admission webhooks, policies and conversion webhooks.

mod client;
mod conversion;
pub(crate) mod versions;
pub(crate) mod webhooks;

use crate::store::{CompletedWrite, Store, WriteHooks};
use crate::streams::Streams;
use client::Clients;
use dhow_api::index::Index;
use dhow_api::kinds::{Conversions, Kind};
use dhow_api::status::ApiError;
use dhow_gate::webhook::Consultation;
use dhow_gate::write::{Context, Plan};
use dhow_state::{Object, Txn};
use std::sync::Arc;
use versions::ConvertedObjects;
use webhooks::AdmissionCalls;

/// The entry point of all writes of API objects.
pub(crate) struct Admission {
    pub(crate) store: Arc<Store>,
    /// Reaches webhooks that run behind a Service.
    streams: Arc<Streams>,
    /// The idle connections to webhooks.
    clients: Clients,
}

impl Admission {
    pub(crate) fn new(streams: Arc<Streams>) -> Admission {
        Admission { store: streams.store.clone(), streams, clients: Clients::default() }
    }

    /// Plans and commits a write, subject to admission; see [`Store::write`].
    pub(crate) fn write<'a>(
        &'a self,
        kind: &'a Kind,
        dry_run: bool,
        plan: impl FnMut(&Context<'_>) -> Result<Plan, ApiError>,
    ) -> impl Future<Output = Result<CompletedWrite, ApiError>> {
        self.write_in("", kind, dry_run, plan)
    }

    /// The same for a client's write, whose plan counts toward a namespace's share if it is expensive.
    pub(crate) fn write_in<'a>(
        &'a self,
        namespace: &'a str,
        kind: &'a Kind,
        dry_run: bool,
        plan: impl FnMut(&Context<'_>) -> Result<Plan, ApiError>,
    ) -> impl Future<Output = Result<CompletedWrite, ApiError>> {
        let hooks = Hooks {
            admission: self,
            kind,
            old: ConvertedObjects::of(kind),
            conversions: Conversions::default(),
            asking: AdmissionCalls::begin(&self.store),
        };
        self.store.write(namespace, kind, dry_run, hooks, plan)
    }
}

/// The webhook calls of one write.
struct Hooks<'a> {
    admission: &'a Admission,
    kind: &'a Kind,
    /// Present if the kind has a conversion webhook.
    old: Option<ConvertedObjects>,
    conversions: Conversions,
    /// Present if any admission webhook or policy is registered.
    asking: Option<Box<AdmissionCalls>>,
}

impl WriteHooks for Hooks<'_> {
    fn consultation(&self) -> Option<&Consultation> {
        self.asking.as_deref().map(|asking| &asking.consultation)
    }

    fn conversions(&self) -> &Conversions {
        &self.conversions
    }

    fn forget(&mut self) {
        self.conversions.forget();
        self.old.iter_mut().for_each(ConvertedObjects::forget);
        self.asking.iter().for_each(|asking| asking.consultation.forget());
    }

    fn old_object(&self, object: Arc<Object>) -> Arc<Object> {
        match &self.old {
            Some(old) => old.converted(object),
            None => object,
        }
    }

    async fn resolve(&mut self) -> Result<bool, ApiError> {
        let mut is_incomplete = false;
        if let Some(old) = &mut self.old
            && old.catch_up(self.admission).await?
        {
            // These were derived from an old object in the wrong version.
            while self.conversions.take_open().is_some() {}
            is_incomplete = true;
        }
        if is_incomplete || versions::convert_open(self.admission, &self.conversions).await {
            // The pending admission request describes objects in another version.
            self.asking.iter().for_each(|asking| drop(asking.consultation.take_open()));
            return Ok(true);
        }
        let Some(asking) = &mut self.asking else { return Ok(false) };
        if Box::pin(asking.settle(self.admission, &self.conversions)).await? {
            return Ok(true);
        }
        asking.note();
        Ok(false)
    }

    fn to_storage(
        &self,
        txn: Txn,
        index: Option<Index>,
    ) -> impl Future<Output = Result<(Txn, Option<Index>), ApiError>> + Send {
        // The future must not borrow `self`, which is not `Sync`.
        let old = self.old.as_ref();
        let admission = self.admission;
        async move {
            match old {
                Some(old) => old.stored(admission, txn, index).await,
                None => Ok((txn, index)),
            }
        }
    }

    fn to_response(&self, object: Arc<Object>) -> impl Future<Output = Result<Arc<Object>, ApiError>> + Send {
        versions::convert_one(self.admission, self.kind, object)
    }
}
