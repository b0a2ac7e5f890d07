//! The table of interfaces beyond WASI. Each row has a module and a Cargo feature.

use wasmtime::component::Linker;

use crate::guest::Guest;
use crate::link::Wasi;

/// Interfaces that one function links.
pub(crate) struct Row {
    /// Their names, each with the newest version that is linked.
    pub(crate) names: &'static [&'static str],
    /// The engines that link them: [`Wasi::P3`] if they have `async` functions, streams or futures.
    pub(crate) wasi: Wasi,
    pub(crate) add_to_linker: fn(&mut Linker<Guest>) -> wasmtime::Result<()>,
}

const ROWS: &[&[Row]] = &[
    crate::services::spin_http::ROWS,
    #[cfg(feature = "variables")]
    crate::services::variables::ROWS,
    #[cfg(feature = "config")]
    crate::drafts::config::ROWS,
    #[cfg(feature = "logging")]
    crate::drafts::logging::ROWS,
    #[cfg(any(feature = "mysql", feature = "postgres"))]
    crate::services::sql::rdbms::ROWS,
    #[cfg(feature = "mysql")]
    crate::services::mysql::ROWS,
    #[cfg(feature = "postgres")]
    crate::services::postgres::ROWS,
    #[cfg(feature = "keyvalue")]
    crate::drafts::keyvalue::ROWS,
    #[cfg(feature = "blobstore")]
    crate::drafts::blobstore::ROWS,
    crate::events::ROWS,
    #[cfg(feature = "messaging")]
    crate::services::messaging::ROWS,
    #[cfg(feature = "mqtt")]
    crate::services::mqtt::ROWS,
    #[cfg(feature = "redis")]
    crate::services::redis::ROWS,
    #[cfg(feature = "llm")]
    crate::services::llm::ROWS,
    #[cfg(feature = "otel")]
    crate::services::otel::ROWS,
    #[cfg(feature = "tls")]
    crate::services::tls::ROWS,
    #[cfg(feature = "secrets")]
    crate::services::secrets::ROWS,
    #[cfg(feature = "sqlite")]
    crate::services::sqlite::ROWS,
];

fn rows() -> impl Iterator<Item = &'static Row> {
    ROWS.iter().copied().flatten()
}

/// The row that serves an import. An exact match comes first, because a later version may need other engines.
pub(crate) fn find(import: &str) -> Option<&'static Row> {
    let exact = rows().find(|row| row.names.contains(&import));
    exact.or_else(|| rows().find(|row| row.names.iter().any(|name| is_compatible(name, import))))
}

/// Links the rows for this WASI version, without those of the other.
pub(crate) fn add_to_linker(linker: &mut Linker<Guest>, wasi: Wasi) -> wasmtime::Result<()> {
    rows().filter(|row| row.wasi == wasi).try_for_each(|row| (row.add_to_linker)(linker))
}

/// Whether the linker matches two names with different versions. A pre-release version matches only itself.
pub fn is_compatible(a: &str, b: &str) -> bool {
    fn track(name: &str) -> Option<(&str, u32, u32)> {
        let (interface, version) = name.split_once('@')?;
        let numbers: Vec<u32> = version.split('.').map(|number| number.parse().ok()).collect::<Option<_>>()?;
        match numbers[..] {
            [0, 0, _] => None,
            [0, minor, _] => Some((interface, 0, minor)),
            [major, _, _] => Some((interface, major, 0)),
            _ => None,
        }
    }
    track(a).is_some_and(|a| track(b) == Some(a))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compatible_as_in_semantic_versioning() {
        for (a, b, expected) in [
            ("a:b/c@3.1.0", "a:b/c@3.0.0", true),
            ("a:b/c@0.2.1", "a:b/c@0.2.0", true),
            ("a:b/c@4.0.0", "a:b/c@3.0.0", false),
            ("a:b/c@0.3.0", "a:b/c@0.2.0", false),
            ("a:b/c@0.0.2", "a:b/c@0.0.1", false),
            ("a:b/c@0.2.0", "a:b/c@0.2.0-draft", false),
            ("a:b/c@1.0.0", "a:b/d@1.0.0", false),
            ("a:b/c@1.0.0", "a:b/c", false),
        ] {
            assert_eq!(is_compatible(a, b), expected, "{a} {b}");
        }
    }
}
