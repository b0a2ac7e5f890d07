//! Runs [`dhow_fuzz::socks`].

#![cfg_attr(fuzzing, no_main)]

dhow_fuzz::target!(dhow_fuzz::socks::run);
