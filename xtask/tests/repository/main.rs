//! Checks that generated files and documents agree with the code.

mod features;
mod layers;
mod schema;
mod threat_model;
