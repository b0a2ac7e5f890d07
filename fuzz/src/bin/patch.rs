//! Runs [`dhow_fuzz::patch`].

#![cfg_attr(fuzzing, no_main)]

dhow_fuzz::target!(dhow_fuzz::patch::run);
