//! Describes bounded values, and checks the changes of a write against such a description.

use dhow_api::Tree;
use dhow_api::field::{Fault, Path};

/// The values that a node may put into a field. Every shape allows the stored value.
pub(super) enum Shape {
    /// A number or a Boolean.
    Scalar,
    /// Text of at most this many bytes.
    Text(usize),
    /// Text that is cut to this many bytes. Tenants decide its length, so a refusal would let them block an agent.
    Cut(usize),
    /// A list of texts that is cut to this many bytes in all, for the same reason.
    CutList(usize),
    OneOf(&'static [&'static str]),
    /// The name of the node that writes.
    OwnName,
    /// Text of at most this many bytes that the function accepts.
    Parsed(usize, fn(&str) -> Result<(), String>),
    /// The stored list without this entry.
    Without(&'static str),
    /// An object with these fields. All others stay as they are.
    Fields(&'static [Field]),
    /// A map of at most this many bytes, with the shape of each allowed key. All other keys stay as they are.
    Map(usize, Lookup),
    /// A list of at most this many entries.
    List(usize, &'static Shape),
    /// A list with the shape of each allowed `type`, and at most this many such entries. Others cannot be added.
    Typed(usize, Lookup),
    /// The status within an object; see [`Walk::status`].
    Status(&'static Shape),
    /// A field that the server overwrites.
    Ignored,
}

/// Fields with the same shape.
pub(super) type Field = (&'static [&'static str], Shape);
type Lookup = fn(&str) -> Option<&'static Shape>;
type Checked = Result<(), Box<Fault>>;

/// The bytes that JSON adds to an entry of a map or list.
const ENTRY_BYTES: usize = 6;

/// The check of one write.
#[derive(Clone, Copy)]
pub(super) struct Walk<'a> {
    node: &'a str,
    /// Whether fields that have no shape may be removed.
    may_remove: bool,
}

impl<'a> Walk<'a> {
    pub(super) fn new(node: &'a str) -> Self {
        Self { node, may_remove: false }
    }

    /// Checks a whole object.
    pub(super) fn object(self, fields: &'static [Field], new: &mut Tree, old: &Tree) -> Checked {
        self.entries(new, old, |key| find(fields, key), |key, check| check(&Path::root(key)))
    }

    /// Checks a status, from which a node may remove anything. Most are valid as a whole, which is faster to check.
    pub(super) fn status(self, shape: &Shape, path: &Path<'_>, new: &mut Tree, old: &Tree) -> Checked {
        let walk = Self { may_remove: true, ..self };
        walk.value(shape, path, new, &Tree::Null).or_else(|_| walk.value(shape, path, new, old))
    }

    fn value(self, shape: &Shape, path: &Path<'_>, new: &mut Tree, old: &Tree) -> Checked {
        let fault = match (shape, &mut *new) {
            (Shape::Ignored, _) | (Shape::Scalar, Tree::Number(_) | Tree::Bool(_)) => return Ok(()),
            (Shape::Status(shape), _) => return self.status(shape, path, new, old),
            (Shape::Fields(fields), Tree::Object(_) | Tree::Null) => {
                return self.entries(new, old, |key| find(fields, key), |key, check| check(&path.field(key)));
            }
            (Shape::Map(bytes_max, lookup), Tree::Object(_) | Tree::Null) => {
                check_size(*bytes_max, path, new, old)?;
                return self.entries(new, old, lookup, |key, check| check(&path.key(key)));
            }
            (Shape::Without(entry), new) => {
                if items(new).iter().eq(items(old).iter().filter(|kept| *kept != *entry)) {
                    return Ok(());
                }
                Fault::forbidden(path, format!(", except to remove `{entry}`"))
            }
            (_, Tree::Null) => return Ok(()),
            (Shape::Text(max) | Shape::Parsed(max, _), Tree::String(text)) if text.len() > *max => {
                Fault::too_long(path, *max)
            }
            (Shape::Text(_), Tree::String(_)) => return Ok(()),
            (Shape::Parsed(_, parse), Tree::String(text)) => match parse(text) {
                Ok(()) => return Ok(()),
                Err(why) => Fault::invalid(path, Tree::Null, why).without_value(),
            },
            (Shape::Cut(max), Tree::String(text)) => {
                text.truncate(text.floor_char_boundary(*max));
                return Ok(());
            }
            (Shape::CutList(max), Tree::Array(texts)) => {
                let mut bytes = 0;
                texts.retain(|text| {
                    bytes += text.as_str().map_or(*max, str::len) + ENTRY_BYTES;
                    bytes <= *max
                });
                return Ok(());
            }
            (Shape::OneOf(all), Tree::String(text)) if all.contains(&text.as_str()) => return Ok(()),
            (Shape::OneOf(all), _) => Fault::not_supported(path, Tree::Null, all).without_value(),
            (Shape::OwnName, Tree::String(text)) if text == self.node => return Ok(()),
            (Shape::OwnName, _) => Fault::forbidden(path, " to anything but its own name"),
            (Shape::List(max, _), Tree::Array(list)) if list.len() > items(old).len().max(*max) => {
                Fault::too_many(path, list.len(), *max)
            }
            (Shape::List(_, shape), Tree::Array(list)) => {
                let mut all = list.iter_mut().enumerate();
                return all.try_for_each(|(at, entry)| self.value(shape, &path.index(at), entry, &old[at]));
            }
            (Shape::Typed(max, lookup), Tree::Array(list)) => return self.typed(*max, *lookup, path, list, items(old)),
            _ => Fault::invalid(path, Tree::Null, "has the wrong type").without_value(),
        };
        if new == old { Ok(()) } else { Err(fault.into()) }
    }

    /// Checks the entries of an object or a map. `at` calls its second argument with the path of an entry.
    fn entries(
        self,
        new: &mut Tree,
        old: &Tree,
        lookup: impl Fn(&str) -> Option<&'static Shape>,
        at: impl Fn(&str, &mut dyn FnMut(&Path<'_>) -> Checked) -> Checked,
    ) -> Checked {
        let check = |key: &str, new: &mut Tree, old: &Tree| match lookup(key) {
            Some(shape) => at(key, &mut |path| self.value(shape, path, new, old)),
            None if new == old => Ok(()),
            None => at(key, &mut |path| Err(Fault::forbidden(path, "").into())),
        };
        new.as_object_mut().into_iter().flatten().try_for_each(|(key, value)| check(key, value, &old[key]))?;
        let stored = old.as_object().filter(|_| !self.may_remove).into_iter().flatten();
        stored.filter(|(key, _)| new.get(key).is_none()).try_for_each(|(key, old)| check(key, &mut Tree::Null, old))
    }

    fn typed(self, max: usize, lookup: Lookup, path: &Path<'_>, new: &mut [Tree], old: &[Tree]) -> Checked {
        let shape_of = |entry: &Tree| lookup(entry["type"].as_str().unwrap_or_default());
        let mut foreign = old.iter();
        let mut own = 0;
        let own_max = old.iter().filter(|entry| shape_of(entry).is_some()).count().max(max);
        for at in 0..new.len() {
            let Some(shape) = shape_of(&new[at]) else {
                if foreign.any(|stored| *stored == new[at]) {
                    continue;
                }
                return Err(Fault::forbidden(path.index(at), ", whose `type` agents do not report").into());
            };
            own += 1;
            if own > own_max {
                return Err(Fault::too_many(path, new.len(), max).into());
            }
            // Only one entry can inherit a stored value, which may be oversized.
            let is_same = |other: &&Tree| other["type"] == new[at]["type"];
            let stored = old.iter().take_while(|_| own <= max).find(is_same);
            let stored = stored.filter(|_| !new[..at].iter().any(|earlier| is_same(&earlier)));
            self.value(shape, &path.index(at), &mut new[at], stored.unwrap_or(&Tree::Null))?;
        }
        Ok(())
    }
}

/// Refuses a new key in a map that is too large. The other values have their own limits.
fn check_size(bytes_max: usize, path: &Path<'_>, new: &Tree, old: &Tree) -> Checked {
    let entries = || new.as_object().into_iter().flatten();
    let bytes: usize = entries().map(|(key, value)| key.len() + value.as_str().map_or(0, str::len) + ENTRY_BYTES).sum();
    let is_refused = bytes > bytes_max && entries().any(|(key, _)| old.get(key).is_none());
    if is_refused { Err(Fault::too_long(path, bytes_max).into()) } else { Ok(()) }
}

fn find(fields: &'static [Field], key: &str) -> Option<&'static Shape> {
    fields.iter().find(|(names, _)| names.contains(&key)).map(|(_, shape)| shape)
}

fn items(list: &Tree) -> &[Tree] {
    list.as_array().map_or(&[], Vec::as_slice)
}
