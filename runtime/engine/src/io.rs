//! Standard input and output of containers, and their logs.

pub(crate) mod input;
pub(crate) mod logs;
pub(crate) mod output;
pub(crate) mod pipe;
pub(crate) mod tee;
