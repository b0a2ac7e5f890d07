//! Runs [`dhow_fuzz::volume`].

#![cfg_attr(fuzzing, no_main)]

dhow_fuzz::target!(dhow_fuzz::volume::run);
