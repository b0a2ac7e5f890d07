//! Runs [`dhow_fuzz::cel`].

#![cfg_attr(fuzzing, no_main)]

dhow_fuzz::target!(dhow_fuzz::cel::run);
