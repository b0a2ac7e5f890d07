//! Indexes that a [`View`] may keep between plans. They parse each revision of an object once.

use super::View;
use dhow_state::{Key, Object};
use dhow_types::Revision;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::DerefMut;
use std::sync::Arc;

/// Exclusive access to an index.
pub type Locked<'a, T> = Box<dyn DerefMut<Target = T> + 'a>;

/// A value that is derived from the objects of some resources.
pub trait Index: Default + 'static {
    /// Those resources.
    fn resources() -> Vec<String>;
    /// Takes in a new revision of an object, or its deletion.
    fn put(&mut self, key: &Key, object: Option<&Arc<Object>>);
    /// Ends every update, also one without changes.
    fn finish(&mut self) {}
}

/// An index, with the revisions of the objects that it has seen.
#[derive(Default)]
pub struct Indexed<T> {
    revisions: BTreeMap<Key, Revision>,
    /// The index as of the last update.
    pub index: T,
}

impl<T: Index> Indexed<T> {
    /// Builds an index for one use.
    pub(super) fn read(view: &(impl View + ?Sized)) -> Locked<'static, T> {
        let mut new = Self::default();
        new.update(view, None);
        let index: Box<T> = Box::new(new.index);
        Box::new(index)
    }

    /// Brings the index up to date. If the `changed` keys are unknown, it compares the revisions of all objects.
    pub fn update(&mut self, view: &(impl View + ?Sized), changed: Option<BTreeSet<Key>>) {
        let changed = changed.unwrap_or_else(|| {
            let stored = T::resources().into_iter().flat_map(|resource| view.list(&resource));
            stored.map(|object| object.key.clone()).chain(self.revisions.keys().cloned()).collect()
        });
        for key in changed {
            let object = view.get(&key);
            let revision = object.as_ref().map(|object| object.revision);
            if self.revisions.get(&key).copied() != revision {
                self.index.put(&key, object.as_ref());
                self.revisions.remove(&key);
                self.revisions.extend(revision.map(|revision| (key, revision)));
            }
        }
        self.index.finish();
    }
}
