//! Commands that show and change API objects.

pub(crate) mod apply;
pub(crate) mod delete;
pub(crate) mod describe;
pub(crate) mod get;
pub(crate) mod rollout;
pub(crate) mod scale;
pub(crate) mod set;
pub(crate) mod ui;
