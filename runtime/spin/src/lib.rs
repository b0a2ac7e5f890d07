//! The rules of Spin applications that both `dhow push` and a node apply.
//!
//! [`Variables`] fills the templates of a component, and [`AllowedHosts`] decides where it may connect.
//!
//! Invariants: nothing here does I/O or reads a clock, and no error contains the value of a variable.

mod hosts;
mod variables;

pub use hosts::{AllowedHosts, HostError, INTERNAL_DOMAIN, SELF_HOST, VERSION_1_HOSTS, from_http_hosts};
pub use variables::{VARIABLE_PREFIX, VariableError, Variables, is_variable_name, references};
