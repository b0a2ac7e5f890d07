//! Lists a collection in pages and then watches it.
//!
//! Unlike the client's `Watcher`, it reports failures, delivers the first page before the rest, and reads tables.

use crate::lines::Lines;
use crate::response::Failure;
use dhow_api::{Tree, meta};
use dhow_client::{Client, escape};
use dhow_types::Backoff;

/// Objects in one page of a list. The first page is small, so that a screen of rows appears at once.
const FIRST_PAGE_ITEMS: usize = 100;
const PAGE_ITEMS: usize = 2000;
/// Maximum size of a watch event: an object of 1.5 MiB, and room.
const EVENT_BYTES_MAX: usize = 4 << 20;
/// Short, because a user is waiting for the page to recover.
const RETRY: Backoff = Backoff::from_ms(100, 1_000);

/// The form in which the API returns the items.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Form {
    Objects,
    /// Each item is a row, with `cells` and the metadata in `object`.
    Table,
}

/// A change of a collection with items of type `T`.
#[derive(Clone)]
pub(crate) enum Update<T> {
    /// A list begins; earlier items are gone. A table has its columns.
    Reset(Option<Tree>),
    /// Items were listed, created or changed.
    Put(Vec<T>),
    Removed(T),
    /// The list is complete.
    Synced,
    /// A transient failure. A `Reset` follows when the API responds again.
    Interrupted(Failure),
}

impl<T> Update<T> {
    /// Converts the items, and leaves out those for which `convert` returns `None`.
    pub(crate) fn filter_map<U>(self, mut convert: impl FnMut(T) -> Option<U>) -> Option<Update<U>> {
        Some(match self {
            Self::Reset(columns) => Update::Reset(columns),
            Self::Put(items) => {
                let items: Vec<U> = items.into_iter().filter_map(convert).collect();
                (!items.is_empty()).then_some(Update::Put(items))?
            }
            Self::Removed(item) => Update::Removed(convert(item)?),
            Self::Synced => Update::Synced,
            Self::Interrupted(failure) => Update::Interrupted(failure),
        })
    }
}

/// Reports the changes of a collection until a failure that a retry cannot fix.
pub(crate) async fn follow(client: &Client, path: &str, form: Form, mut report: impl FnMut(Update<Tree>)) -> Failure {
    let path = format!("{path}{}", if path.contains('?') { '&' } else { '?' });
    let mut backoff = RETRY;
    loop {
        let failure = match list(client, &path, form, &mut report).await {
            Ok(version) => {
                backoff.reset();
                let Err(failure) = watch(client, &path, form, version, &mut report).await;
                failure
            }
            Err(failure) => failure,
        };
        match failure.code {
            // An expired version only needs a new list.
            410 => {}
            _ if failure.is_transient() => report(Update::Interrupted(failure)),
            _ => return failure,
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

impl Form {
    fn accept(self) -> &'static str {
        match self {
            Self::Objects => "application/json",
            Self::Table => "application/json;as=Table;v=v1;g=meta.k8s.io",
        }
    }
}

/// Returns the resource version of the list. `path` ends in `?` or `&`.
async fn list(
    client: &Client,
    path: &str,
    form: Form,
    report: &mut impl FnMut(Update<Tree>),
) -> Result<String, Failure> {
    let mut next = String::new();
    loop {
        let limit = if next.is_empty() { FIRST_PAGE_ITEMS } else { PAGE_ITEMS };
        let mut page = client.get_as(&format!("{path}limit={limit}{next}"), form.accept()).await?;
        if next.is_empty() {
            report(Update::Reset(meta::remove(&mut page, "columnDefinitions")));
        }
        let mut items = take_list(&mut page, if form == Form::Table { "rows" } else { "items" });
        if form == Form::Objects {
            // The items of a list may leave out their type.
            let kind = meta::kind(&page).strip_suffix("List").unwrap_or_default();
            for item in &mut items {
                meta::set_default(item, "apiVersion", meta::api_version(&page));
                meta::set_default(item, "kind", kind);
            }
        }
        report(Update::Put(items));
        match meta::text(&page, "metadata.continue") {
            "" => {
                report(Update::Synced);
                return Ok(meta::resource_version(&page).to_owned());
            }
            token => next = format!("&continue={}", escape(token)),
        }
    }
}

async fn watch(
    client: &Client,
    path: &str,
    form: Form,
    mut version: String,
    report: &mut impl FnMut(Update<Tree>),
) -> Result<std::convert::Infallible, Failure> {
    loop {
        let path = format!("{path}watch=true&allowWatchBookmarks=true&resourceVersion={}", escape(&version));
        let mut lines = Lines::open(client, &path, form.accept(), EVENT_BYTES_MAX).await?;
        while let Some(line) = lines.next().await? {
            let mut event: Tree = serde_json::from_slice(line)
                .map_err(|error| Failure::unreachable(format!("a watch event is not valid: {error}")))?;
            let mut object = meta::remove(&mut event, "object").unwrap_or_default();
            if event["type"] == "ERROR" {
                let code = meta::int(&object, "code").and_then(|code| code.try_into().ok()).unwrap_or(500);
                return Err(Failure::new(code, meta::text(&object, "reason"), meta::text(&object, "message")));
            }
            meta::resource_version(&object).clone_into(&mut version);
            let items = if form == Form::Table { take_list(&mut object, "rows") } else { vec![object] };
            match meta::text(&event, "type") {
                "ADDED" | "MODIFIED" => report(Update::Put(items)),
                "DELETED" => items.into_iter().for_each(|item| report(Update::Removed(item))),
                _ => {}
            }
        }
        // Servers end watches from time to time. One that does so at once must not cause a busy loop.
        let mut backoff = RETRY;
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

pub(crate) fn take_list(tree: &mut Tree, field: &str) -> Vec<Tree> {
    match meta::remove(tree, field) {
        Some(Tree::Array(items)) => items,
        _ => Vec::new(),
    }
}
