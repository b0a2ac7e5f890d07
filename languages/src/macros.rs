//! The macros that declare the languages and embed their files.

macro_rules! languages {
    ($($name:ident),+ $(,)?) => {
        $(pub mod $name;)+

        /// All languages, in the order of `list.rs`.
        pub static ALL: &[&Language] = &[$(&$name::LANGUAGE),+];
    };
}

/// Embeds single files from a folder below `languages`, with an optional prefix before their paths.
macro_rules! layer {
    ($from:literal: $($path:literal),*) => { layer!($from => "": $($path),*) };
    ($from:literal => $to:literal: $($path:literal),*) => {
        &[$($crate::templates::catalog::Source {
            path: concat!($to, $path),
            text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/", $from, "/", $path)),
        }),*]
    };
}

// `build.rs` describes `folder!`.
include!(concat!(env!("OUT_DIR"), "/folder.rs"));
