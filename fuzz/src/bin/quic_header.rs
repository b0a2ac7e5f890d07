//! Runs [`dhow_fuzz::quic_header`].

#![cfg_attr(fuzzing, no_main)]

dhow_fuzz::target!(dhow_fuzz::quic_header::run);
