//! Lists.

use super::{Value, equal};
use crate::Error;
use crate::budget::Budget;
use crate::schema::{ListDecl, Order};
use dhow_api::Tree;
use std::rc::Rc;

/// A list of an object, or one that the expression has made; with what the schema says of it.
#[derive(Clone, Debug)]
pub enum List<'a> {
    /// Borrowed.
    Tree(&'a [Tree], Option<&'a ListDecl>),
    /// Made.
    Made(Rc<Vec<Value<'a>>>, Option<&'a ListDecl>),
}

impl<'a> List<'a> {
    pub(crate) fn len(&self) -> usize {
        match self {
            List::Tree(items, _) => items.len(),
            List::Made(items, _) => items.len(),
        }
    }

    /// The entry of an index that is there.
    pub(crate) fn get(&self, index: usize) -> Result<Value<'a>, Error> {
        match self {
            List::Tree(items, decl) => Value::typed(&items[index], decl.map(|decl| &*decl.items)),
            List::Made(items, _) => Ok(items[index].clone()),
        }
    }

    pub(crate) fn items(&self) -> impl Iterator<Item = Result<Value<'a>, Error>> + '_ {
        (0..self.len()).map(|index| self.get(index))
    }

    fn decl(&self) -> Option<&'a ListDecl> {
        match self {
            List::Tree(_, decl) | List::Made(_, decl) => *decl,
        }
    }

    fn order(&self) -> &'a Order {
        self.decl().map_or(&Order::Plain, |decl| &decl.order)
    }

    /// Whether a value is in it.
    pub(crate) fn contains(&self, value: &Value<'a>, budget: &mut Budget) -> Result<bool, Error> {
        for item in self.items() {
            if equal(&item?, value, budget)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Both lists in one. Entries of a set that are there already are left out; those of a list with keys replace the one
    /// with the same key.
    pub(crate) fn join(self, other: &List<'a>, budget: &mut Budget) -> Result<List<'a>, Error> {
        let decl = self.decl();
        let order = self.order();
        let mut items = match self {
            List::Made(mut items, _) => {
                // An accumulator is ours alone, and grows in its place.
                if Rc::get_mut(&mut items).is_none() {
                    budget.work(items.len())?;
                }
                items
            }
            tree @ List::Tree(..) => {
                budget.work(tree.len())?;
                Rc::new(tree.items().collect::<Result<Vec<_>, _>>()?)
            }
        };
        budget.work(other.len())?;
        let all = Rc::make_mut(&mut items);
        for item in other.items() {
            let item = item?;
            let mut place = None;
            if *order != Order::Plain {
                for (index, one) in all.iter().enumerate() {
                    if order.same(one, &item, budget)? {
                        place = Some(index);
                        break;
                    }
                }
            }
            match place {
                None => all.push(item),
                Some(_) if *order == Order::Set => {}
                Some(index) => all[index] = item,
            }
        }
        Ok(List::Made(items, decl))
    }

    /// Whether both say the same; the order of sets and lists with keys does not count.
    pub(super) fn equal(&self, other: &List<'a>, budget: &mut Budget) -> Result<bool, Error> {
        if self.len() != other.len() {
            return Ok(false);
        }
        let order = match self.order() {
            Order::Plain => other.order(),
            order => order,
        };
        for (index, item) in self.items().enumerate() {
            let item = item?;
            let same = match order {
                Order::Plain => equal(&item, &other.get(index)?, budget)?,
                Order::Set => other.contains(&item, budget)?,
                Order::Keys(_) => {
                    let mut found = false;
                    for one in other.items() {
                        let one = one?;
                        if order.same(&item, &one, budget)? {
                            found = equal(&item, &one, budget)?;
                            break;
                        }
                    }
                    found
                }
            };
            if !same {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Order {
    /// Whether two entries have the same key, or are the same entry of a set.
    fn same<'a>(&self, left: &Value<'a>, right: &Value<'a>, budget: &mut Budget) -> Result<bool, Error> {
        let Order::Keys(keys) = self else { return equal(left, right, budget) };
        let (Value::Map(left), Value::Map(right)) = (left, right) else { return Ok(false) };
        for key in keys {
            let same = match (left.field(key)?, right.field(key)?) {
                (Some(left), Some(right)) => equal(&left, &right, budget)?,
                (left, right) => left.is_none() && right.is_none(),
            };
            if !same {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
