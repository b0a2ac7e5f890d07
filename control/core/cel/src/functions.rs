//! The function library: signatures for the type checker, and implementations.
//!
//! Each library has a table in its own file. A signature is written `argument types -> result type`, with a leading dot
//! if the function is called as a method.

mod access;
mod authorizer;
mod lists;
mod network;
mod opaque;
mod printf;
mod standard;
mod strings;
mod times;
mod versions;

use crate::Error;
use crate::budget::Budget;
use crate::types::{self, Type};
use crate::value::Value;
use std::collections::BTreeMap;
use std::sync::LazyLock;

pub(crate) use access::field;
pub use authorizer::{Authorizer, Decision, Question, Subject};
pub use opaque::Opaque;
pub(crate) use printf::clauses;
pub(crate) use strings::{pattern, with_pattern};

/// What a function does. It may take its arguments away.
type Run = for<'a> fn(&mut [Value<'a>], &mut Budget) -> Result<Value<'a>, Error>;

/// A name, its signatures, and what it does.
type Row = (&'static str, &'static [&'static str], Run);

/// A function with all its signatures.
pub(crate) struct Function {
    pub(crate) name: &'static str,
    pub(crate) overloads: Vec<Overload>,
    pub(crate) run: Run,
}

impl std::fmt::Debug for Function {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

/// One signature.
pub(crate) struct Overload {
    pub(crate) is_method: bool,
    /// What a method is called on is the first.
    pub(crate) args: Vec<Type>,
    pub(crate) result: Type,
}

const LIBRARIES: [&[Row]; 8] = [
    standard::ROWS,
    access::ROWS,
    times::ROWS,
    strings::ROWS,
    lists::ROWS,
    network::ROWS,
    versions::ROWS,
    authorizer::ROWS,
];

static FUNCTIONS: LazyLock<BTreeMap<&'static str, Function>> = LazyLock::new(|| {
    let rows = LIBRARIES.into_iter().flatten();
    let read = rows.map(|(name, signatures, run)| {
        let overloads = signatures.iter().map(|signature| Overload::read(signature)).collect();
        (*name, Function { name, overloads, run: *run })
    });
    read.collect()
});

/// The function of a name.
pub(crate) fn find(name: &str) -> Option<&'static Function> {
    FUNCTIONS.get(name)
}

impl Overload {
    fn read(signature: &str) -> Overload {
        let (is_method, rest) = match signature.strip_prefix('.') {
            Some(rest) => (true, rest),
            None => (false, signature),
        };
        let (args, result) = rest.split_once("->").unwrap_or_else(|| panic!("`{signature}` has no result"));
        let args = types::split(args).into_iter().map(types::read).collect();
        Overload { is_method, args, result: types::read(result) }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_name_has_one_row() {
        let rows = super::LIBRARIES.iter().map(|rows| rows.len()).sum::<usize>();
        assert_eq!(super::FUNCTIONS.len(), rows);
    }
}
