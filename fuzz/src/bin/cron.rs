//! Runs [`dhow_fuzz::cron`].

#![cfg_attr(fuzzing, no_main)]

dhow_fuzz::target!(dhow_fuzz::cron::run);
