//! Converts custom resources to the API version of a request.
//!
//! Most versions differ only in name, and the kind converts between them itself. If the kind has a conversion webhook,
//! every object is converted here before it is returned or modified, and again before it is stored.

use super::conversion;
use crate::admission::Admission;
use crate::clock::now;
use dhow_api::index::{Index, index};
use dhow_api::kinds::{Conversions, Custom, Kind};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_gate::list::{self, ListError, Page};
use dhow_gate::options::{ListOptions, Selection};
use dhow_gate::watch::{self, EventType, Shown};
use dhow_state::{Change, Key, Object, Op, Txn};
use dhow_types::Revision;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Asks a definition's webhook for objects in another version. The answer has as many, in the same order.
async fn convert(
    admission: &Admission,
    custom: &Custom,
    objects: Vec<Tree>,
    api_version: &str,
) -> Result<Vec<Tree>, ApiError> {
    let webhook = custom.conversion_webhook().ok_or_else(|| ApiError::internal("there is no conversion webhook"))?;
    conversion::convert(admission, webhook, &objects, api_version).await
}

/// Calls webhooks for the conversions that are open. Returns whether there were any.
pub(super) async fn convert_open(admission: &Admission, conversions: &Conversions) -> bool {
    let mut was_open = false;
    while let Some((to, trees)) = conversions.take_open() {
        let webhook = to.custom().and_then(Custom::conversion_webhook).unwrap_or(&Tree::Null);
        // In a box, so that the future of every write does not grow by this rare call.
        let converted = Box::pin(conversion::convert(admission, webhook, &trees, &to.api_version())).await;
        conversions.answer(&to, trees, converted);
        was_open = true;
    }
    was_open
}

/// Repeats a step until it leaves no conversion open.
pub(super) async fn with_conversions<T>(
    admission: &Admission,
    conversions: &Conversions,
    mut step: impl FnMut() -> T,
) -> T {
    loop {
        let result = step();
        if !convert_open(admission, conversions).await {
            return result;
        }
    }
}

/// What has a webhook that makes one version of another.
fn with_webhook(kind: &Kind) -> Option<&Custom> {
    kind.custom().filter(|custom| custom.conversion_webhook().is_some())
}

/// Stored objects in the version of `kind`, as far as only a webhook can make that of them.
pub(crate) async fn shown(
    admission: &Admission,
    kind: &Kind,
    mut objects: Vec<Arc<Object>>,
) -> Result<Vec<Arc<Object>>, ApiError> {
    let Some(custom) = with_webhook(kind) else { return Ok(objects) };
    let api_version = kind.api_version();
    let others = objects.iter_mut().filter_map(|object| {
        let tree = object.tree();
        (meta::api_version(&tree) != api_version).then_some((object, tree))
    });
    let (places, trees): (Vec<&mut Arc<Object>>, Vec<Tree>) = others.unzip();
    if trees.is_empty() {
        return Ok(objects);
    }
    let converted = convert(admission, custom, trees, &api_version).await?;
    for (place, tree) in places.into_iter().zip(converted) {
        let object = Object::restore(place.key.clone(), place.revision, tree.to_string().into());
        let object = object
            .map_err(|error| ApiError::internal(format!("invalid response from a conversion webhook: {error}")))?;
        let mut object = object.expiring(place.expires);
        object.index = index(kind, &tree);
        *place = Arc::new(object);
    }
    Ok(objects)
}

/// The same for one object.
pub(crate) async fn convert_one(
    admission: &Admission,
    kind: &Kind,
    object: Arc<Object>,
) -> Result<Arc<Object>, ApiError> {
    let mut objects = shown(admission, kind, vec![object]).await?;
    objects.pop().ok_or_else(|| ApiError::internal("the response of a conversion webhook does not contain the object"))
}

/// Whether objects are selected by fields that they may have only in the version of `kind`.
fn selects_shown(kind: &Kind, selection: &Selection) -> bool {
    with_webhook(kind).is_some() && selection.fields.is_beyond_metadata()
}

/// The objects of a list in the version of `kind`. Where only the converted ones tell whether they are wanted, they come in one
/// page.
pub(crate) async fn list(
    admission: &Admission,
    kind: &Kind,
    namespace: Option<&str>,
    options: &ListOptions,
) -> Result<Page, ListError> {
    let selection = &options.selection;
    if !selects_shown(kind, selection) {
        let page = list::list(&admission.store.replica.state(), kind, namespace, options, now())?;
        return Ok(Page { items: shown(admission, kind, page.items).await?, ..page });
    }
    let all = ListOptions { selection: selection.by_labels(), limit: 0, ..options.clone() };
    let page = list::list(&admission.store.replica.state(), kind, namespace, &all, now())?;
    let mut items = shown(admission, kind, page.items).await?;
    items.retain(|object| selection.matches(&object.key.name, &object.index));
    Ok(Page { items, ..page })
}

/// What a watcher with this selection sees of a change, in the version of `kind`.
pub(crate) async fn event(
    admission: &Admission,
    kind: &Kind,
    selection: &Selection,
    change: &Change,
) -> Result<Option<(EventType, Shown)>, ApiError> {
    if selects_shown(kind, selection) {
        let mut forms = shown(admission, kind, change.old.iter().chain([&change.last]).cloned().collect()).await?;
        let Some(last) = forms.pop() else { return Ok(None) };
        let new = change.new.as_ref().map(|_| last.clone());
        return Ok(watch::event(selection, &Change { old: forms.pop(), new, last, ..change.clone() }));
    }
    let Some((ty, seen)) = watch::event(selection, change) else { return Ok(None) };
    let seen = match seen {
        Shown::Stored(object) => Shown::Stored(convert_one(admission, kind, object).await?),
        Shown::Left { old, revision } => Shown::Left { old: convert_one(admission, kind, old).await?, revision },
    };
    Ok(Some((ty, seen)))
}

/// The old objects that a plan looks at, in the version of its request. A plan is made without waiting for anybody: what it
/// asks for in vain is converted after it, and then it is made anew.
pub(crate) struct ConvertedObjects {
    kind: Kind,
    resource: String,
    known: BTreeMap<(Key, Revision), Arc<Object>>,
    missing: Mutex<Vec<Arc<Object>>>,
}

impl ConvertedObjects {
    /// Those of writes to a kind; nothing if it has no webhook.
    pub(crate) fn of(kind: &Kind) -> Option<ConvertedObjects> {
        with_webhook(kind)?;
        let resource = kind.resource();
        let kind = kind.clone();
        Some(ConvertedObjects { kind, resource, known: BTreeMap::new(), missing: Mutex::default() })
    }

    /// An object as the plan is to see it.
    pub(crate) fn converted(&self, object: Arc<Object>) -> Arc<Object> {
        if let Some(known) = self.known.get(&(object.key.clone(), object.revision)) {
            return known.clone();
        }
        self.missing.lock().push(object.clone());
        object
    }

    /// Drops the converted objects.
    pub(crate) fn forget(&mut self) {
        self.known.clear();
    }

    /// Converts what a plan has missed; `false` if that was nothing.
    pub(crate) async fn catch_up(&mut self, admission: &Admission) -> Result<bool, ApiError> {
        let missing = std::mem::take(self.missing.get_mut());
        if missing.is_empty() {
            return Ok(false);
        }
        for object in shown(admission, &self.kind, missing).await? {
            self.known.insert((object.key.clone(), object.revision), object);
        }
        Ok(true)
    }

    /// A transaction with objects as they are stored. The index of what it was planned with does not fit others.
    pub(crate) async fn stored(
        &self,
        admission: &Admission,
        mut txn: Txn,
        index: Option<Index>,
    ) -> Result<(Txn, Option<Index>), ApiError> {
        let Some(custom) = with_webhook(&self.kind).filter(|custom| !custom.is_storage_version()) else {
            return Ok((txn, index));
        };
        let storage = Kind::Custom(custom.storage_version()).api_version();
        for op in txn.ops.iter_mut().filter(|op| *op.key().resource == *self.resource) {
            let (Op::Put { value, .. } | Op::Delete { last: Some(value), .. }) = op else { continue };
            let tree: Tree = serde_json::from_slice(value).map_err(|error| ApiError::internal(error.to_string()))?;
            let converted = convert(admission, custom, vec![tree], &storage).await?.pop();
            let missing = || ApiError::internal("the response of a conversion webhook does not contain the object");
            *value = converted.ok_or_else(missing)?.to_string().into();
        }
        Ok((txn, None))
    }
}
