//! Checks that generated files and documents agree with the code.

mod ci;
mod data_level;
mod docs;
mod embedding;
mod features;
mod layers;
mod messages;
mod modules;
mod node_api;
mod programs;
mod quick;
mod schema;
mod threat_model;
