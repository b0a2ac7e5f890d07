//! Runs [`dhow_fuzz::jsonpath`].

#![cfg_attr(fuzzing, no_main)]

dhow_fuzz::target!(dhow_fuzz::jsonpath::run);
