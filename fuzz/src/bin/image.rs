//! Runs [`dhow_fuzz::image`].

#![cfg_attr(fuzzing, no_main)]

dhow_fuzz::target!(dhow_fuzz::image::run);
