//! Runs [`dhow_fuzz::tree`].

#![cfg_attr(fuzzing, no_main)]

dhow_fuzz::target!(dhow_fuzz::tree::run);
