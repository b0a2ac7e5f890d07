//! Code shared by admission webhooks and admission policies: the request, matching rules, CEL variables and checks of
//! mutated objects.

pub(crate) mod mutation;
mod request;
pub(crate) mod review;
pub(crate) mod rules;
mod variables;

pub use request::{Operation, Request};
pub(crate) use variables::Variables;
