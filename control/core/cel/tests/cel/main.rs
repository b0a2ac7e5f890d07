//! Integration tests of the CEL implementation.

mod admission;
mod bounds;
mod expressions;
mod rules;
