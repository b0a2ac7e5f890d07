//! List requests: selection, revision and pagination.
//!
//! All pages of a list show the same state as the first. The store keeps no old versions, but it keeps recent changes
//! with their previous values, so an older state is the current one with those changes undone.

use crate::options::{At, Continue, ListOptions};
use dhow_api::kinds::Kind;
use dhow_api::status::ApiError;
use dhow_state::{Compacted, Key, Object, State};
use dhow_types::{Revision, Time};
use std::sync::Arc;

/// One page of a list.
#[derive(Clone, Debug)]
pub struct Page {
    /// The objects, in the order of their names.
    pub items: Vec<Arc<Object>>,
    /// The state that they are from.
    pub revision: Revision,
    /// The token of the next page.
    pub resume: Option<String>,
    /// How many objects follow, where that is known without looking at them.
    pub remaining: Option<u64>,
}

/// Why there is no page.
#[derive(Clone, Debug)]
pub struct ListError {
    /// What to tell the client.
    pub error: ApiError,
    /// A token that goes on from the same object, but in the present state.
    pub resume: Option<String>,
}

impl From<ApiError> for ListError {
    fn from(error: ApiError) -> ListError {
        ListError { error, resume: None }
    }
}

/// Reads one page; `namespace` is `None` for all namespaces.
pub fn list(
    state: &State,
    kind: &Kind,
    namespace: Option<&str>,
    options: &ListOptions,
    now: Time,
) -> Result<Page, ListError> {
    if let Some(resume) = options.resume.as_ref().filter(|resume| resume.is_expired(now)) {
        return Err(token_expired(resume));
    }
    let resource = kind.stored().resource();
    let current = state.revision();
    let revision = revision_of(options, current)?;
    let after = options.resume.as_ref().map(|resume| (resume.namespace.as_str(), resume.name.as_str()));
    let is_past = revision < current;
    let selection = &options.selection;
    if let (Some(name), Some(namespace), false, None) = (&selection.name, namespace, is_past, after) {
        let found = state.get(&Key::new(resource, namespace, name.as_str())).cloned();
        let items = found.into_iter().filter(|o| selection.matches(&o.key.name, &o.index)).collect();
        return Ok(Page { items, revision, resume: None, remaining: None });
    }
    let total = state.count(&resource, namespace);
    let page = if is_past {
        let past = state.list_at(&resource, namespace, after, revision);
        take(past.map_err(|compacted| too_old(options, compacted))?, options, total)
    } else {
        take(state.list_from(&resource, namespace, after), options, total)
    };
    // With a selector nobody knows how many of the rest match. All pages show one state, so that a later one knows it from
    // the page before.
    let before = match &options.resume {
        // Another state than that of the page before.
        Some(Continue { revision: Revision(0), .. }) => {
            Some(state.list_from(&resource, namespace, after).count() as u64)
        }
        Some(resume) => resume.remaining,
        None => (!is_past).then_some(total as u64),
    };
    let left =
        before.filter(|_| selection.is_everything).and_then(|before| before.checked_sub(page.items.len() as u64));
    let last = page.items.last().filter(|_| page.more);
    let resume = last.map(|last| {
        let namespace = last.key.namespace.to_string();
        let name = last.key.name.to_string();
        let since = options.resume.as_ref().and_then(|resume| resume.since).or(Some(now));
        Continue { revision, namespace, name, remaining: left, since }.encode()
    });
    Ok(Page { revision, remaining: left.filter(|_| resume.is_some()), items: page.items, resume })
}

fn revision_of(options: &ListOptions, current: Revision) -> Result<Revision, ApiError> {
    match (&options.resume, options.at) {
        // A token without a revision goes on in the present state.
        (Some(Continue { revision: Revision(0), .. }), _) => Ok(current),
        (Some(resume), _) if resume.revision > current => {
            Err(ApiError::bad_request("continue key is not valid: its resource version is in the future"))
        }
        (Some(resume), _) => Ok(resume.revision),
        (None, At::NotOlderThan(wanted) | At::Exact(wanted)) if wanted > current => {
            Err(ApiError::too_large_version(wanted.0, current.0))
        }
        (None, At::Exact(wanted)) => Ok(wanted),
        (None, At::Newest | At::Any | At::NotOlderThan(_)) => Ok(current),
    }
}

/// What the client hears of a revision that the history has forgotten.
fn too_old(options: &ListOptions, compacted: Compacted) -> ListError {
    match &options.resume {
        Some(resume) => token_expired(resume),
        None => ApiError::expired(format!(
            "The resourceVersion for the provided list is too old: {}, the oldest is {}",
            compacted.asked, compacted.oldest
        ))
        .into(),
    }
}

/// Refuses to go on with a list, but for a token by which it goes on in the present state, if the client wants that.
fn token_expired(resume: &Continue) -> ListError {
    let resume = Continue { revision: Revision(0), remaining: None, since: None, ..resume.clone() };
    ListError { error: ApiError::expired(TOKEN_EXPIRED), resume: Some(resume.encode()) }
}

const TOKEN_EXPIRED: &str = "The provided continue parameter is too old to display a consistent list result. You can \
    start a new list without the continue parameter, or use the continue token in this response to retrieve the \
    remainder of the results. Continuing with the provided token results in an inconsistent list - objects that were \
    created, modified, or deleted between the time the first chunk was returned and now may show up in the list.";

struct Taken {
    items: Vec<Arc<Object>>,
    more: bool,
}

fn take<'a>(objects: impl Iterator<Item = &'a Arc<Object>>, options: &ListOptions, total: usize) -> Taken {
    let limit = if options.limit == 0 { usize::MAX } else { options.limit };
    let mut items = Vec::with_capacity(if options.selection.is_everything { total.min(limit) } else { 0 });
    for object in objects.filter(|object| options.selection.matches(&object.key.name, &object.index)) {
        if items.len() == limit {
            return Taken { items, more: true };
        }
        items.push(object.clone());
    }
    Taken { items, more: false }
}
