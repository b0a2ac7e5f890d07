//! Runs [`dhow_fuzz::protobuf`].

#![cfg_attr(fuzzing, no_main)]

dhow_fuzz::target!(dhow_fuzz::protobuf::run);
