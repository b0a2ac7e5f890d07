//! Runs [`dhow_fuzz::dns`].

#![cfg_attr(fuzzing, no_main)]

dhow_fuzz::target!(dhow_fuzz::dns::run);
