//! Decides how replicated volumes confirm writes and change their primary.
