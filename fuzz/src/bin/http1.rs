//! Runs [`dhow_fuzz::http1`].

#![cfg_attr(fuzzing, no_main)]

dhow_fuzz::target!(dhow_fuzz::http1::run);
