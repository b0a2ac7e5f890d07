//! Runs [`dhow_fuzz::spdy`].

#![cfg_attr(fuzzing, no_main)]

dhow_fuzz::target!(dhow_fuzz::spdy::run);
