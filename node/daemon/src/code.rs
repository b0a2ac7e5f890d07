//! The two sources of compiled code: a control node (`compiled`) and a child process of this node (`compiler`).

pub(crate) mod compiled;
pub(crate) mod compiler;
