//! Reports what would keep workloads from starting again, for `dhow status`: a refusal by admission, an image that the
//! registry lacks, or a namespace whose images fill their limit.
//!
//! A control node answers this, and not a client's own dry run, because admission treats a controller differently from
//! a user, and because a user who may only read can then ask too.

mod examine;

use crate::images::Images;
use crate::images::presence::{self, Presence};
use crate::protocol::response::{self, ApiResponse, Style};
use dhow_api::Tree;
use dhow_api::status::ApiError;
use dhow_gate::User;
use dhow_gate::authorize::authorize_list;
use dhow_gate::view::View as _;
use dhow_state::Object;
use examine::{Examination, Obstacles, examine};
use parking_lot::Mutex;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The time for all namespaces of one request. The others are reported as not checked, until a later request gets to them.
const TIME_MAX: Duration = Duration::from_secs(15);
/// The result for a namespace is reused for this multiple of the time that it took. However many ask, examining a
/// namespace then takes at most a twentieth of a core.
const REUSE_FACTOR: u32 = 19;

/// The last examination of a namespace, with the time until which it is reused. It is locked during the next one.
type Slot = Arc<tokio::sync::Mutex<Option<(Instant, Arc<Examination>)>>>;

/// The slots by the UID of their namespace.
#[derive(Default)]
pub(crate) struct Examinations(Mutex<BTreeMap<String, Slot>>);

/// GET `/dhow/v1/startable`, for one namespace or for all.
pub(crate) async fn report(
    examinations: &Examinations,
    images: &Arc<Images>,
    user: &User,
    namespace: Option<&str>,
) -> Result<ApiResponse, ApiError> {
    let store = &images.store;
    authorize_list(user, "pods", namespace.unwrap_or_default(), &store.view())?;
    store.barrier().await?;
    let mut namespaces = store.view().list("namespaces");
    examinations.forget_others(&namespaces);
    namespaces.retain(|object| !object.index.deleting && namespace.is_none_or(|name| *name == *object.key.name));
    let deadline = Instant::now() + TIME_MAX;
    let mut examined = Vec::new();
    let mut unchecked = Vec::new();
    let mut spaces = serde_json::Map::new();
    for namespace in namespaces {
        let name = namespace.key.name.to_string();
        let Some(examination) = examinations.current(images, namespace, deadline).await? else {
            unchecked.push(name);
            continue;
        };
        unchecked.extend((!examination.is_complete).then(|| name.clone()));
        spaces.extend(examination.space.map(|space| (name, json!(space))));
        examined.push(examination);
    }
    let mut workloads: Vec<&Obstacles> = examined.iter().flat_map(|examination| &examination.workloads).collect();
    workloads.retain(|it| authorize_list(user, &it.key.resource, &it.key.namespace, &store.view()).is_ok());
    let mut paths = BTreeSet::new();
    for presence in workloads.iter().flat_map(|workload| workload.images.values()) {
        if let Presence::NotHere(path) = presence {
            paths.insert(path.as_str());
        }
    }
    let lacked = presence::lacked_by_others(images, paths).await;
    let workloads: serde_json::Map<String, Tree> =
        workloads.into_iter().map(|workload| (workload.uid.clone(), entry(workload, &lacked))).collect();
    Ok(response::tree(200, &json!({"workloads": workloads, "spaces": spaces, "unchecked": unchecked}), Style::PLAIN))
}

fn entry(workload: &Obstacles, lacked: &BTreeSet<&str>) -> Tree {
    let is_missing = |presence: &Presence| match presence {
        Presence::Here => false,
        Presence::Missing => true,
        Presence::NotHere(path) => lacked.contains(path.as_str()),
    };
    let missing: Vec<&String> =
        workload.images.iter().filter(|(_, presence)| is_missing(presence)).map(|(name, _)| name).collect();
    json!({"refusal": workload.refusal, "missingImages": missing})
}

impl Examinations {
    fn forget_others(&self, namespaces: &[Arc<Object>]) {
        let uids: BTreeSet<&str> = namespaces.iter().map(|namespace| namespace.index.uid.as_str()).collect();
        self.0.lock().retain(|uid, _| uids.contains(uid.as_str()));
    }

    /// Returns the last examination of a namespace or a new one, unless that would end after the deadline.
    async fn current(
        &self,
        images: &Arc<Images>,
        namespace: Arc<Object>,
        deadline: Instant,
    ) -> Result<Option<Arc<Examination>>, ApiError> {
        let slot = self.0.lock().entry(namespace.index.uid.clone()).or_default().clone();
        let Ok(mut last) = timeout_at(deadline, slot.lock_owned()).await else { return Ok(None) };
        if let Some((_, examination)) = last.as_ref().filter(|(until, _)| Instant::now() < *until) {
            return Ok(Some(examination.clone()));
        }
        if Instant::now() >= deadline {
            return Ok(None);
        }
        let images = images.clone();
        // The thread holds the lock, so that its result counts even if this request is canceled.
        let examining = dhow_tasks::spawn_blocking(move || {
            let began = std::time::Instant::now();
            let examination = Arc::new(examine(&images, &namespace)?);
            *last = Some((Instant::now() + began.elapsed() * REUSE_FACTOR, examination.clone()));
            Ok::<_, ApiError>(examination)
        });
        let Ok(examined) = timeout_at(deadline, examining).await else { return Ok(None) };
        examined.map_err(|error| ApiError::internal(error.to_string()))?.map(Some)
    }
}
