//! The table of interfaces beyond WASI. Each row has a module.

use dhow_host::{Guest, Wasi, is_compatible};
use wasmtime::component::Linker;

use crate::row::{LabeledRow, Row};

const ROWS: &[&[Row]] = &[
    crate::services::spin_http::ROWS,
    #[cfg(feature = "services")]
    crate::services::variables::ROWS,
    crate::drafts::config::ROWS,
    crate::drafts::logging::ROWS,
    #[cfg(feature = "services")]
    crate::services::sql::rdbms::ROWS,
    #[cfg(feature = "services")]
    crate::services::mysql::ROWS,
    #[cfg(feature = "services")]
    crate::services::postgres::ROWS,
    crate::drafts::keyvalue::ROWS,
    crate::drafts::blobstore::ROWS,
    crate::events::cron::ROWS,
    #[cfg(feature = "services")]
    crate::services::messaging::ROWS,
    crate::services::mqtt::ROWS,
    #[cfg(feature = "services")]
    crate::services::redis::ROWS,
    #[cfg(feature = "services")]
    crate::services::llm::ROWS,
    #[cfg(feature = "services")]
    crate::services::pbkdf2::ROWS,
    #[cfg(feature = "services")]
    crate::drafts::otel::ROWS,
    #[cfg(feature = "services")]
    crate::drafts::tls::ROWS,
    #[cfg(feature = "services")]
    crate::services::secrets::ROWS,
    #[cfg(feature = "services")]
    crate::services::sqlite::ROWS,
];

const LABELED_ROWS: &[&[LabeledRow]] = &[
    crate::drafts::keyvalue::LABELED_ROWS,
    crate::drafts::blobstore::LABELED_ROWS,
    #[cfg(feature = "services")]
    crate::services::messaging::LABELED_ROWS,
    #[cfg(feature = "services")]
    crate::services::postgres::LABELED_ROWS,
    #[cfg(feature = "services")]
    crate::services::secrets::LABELED_ROWS,
];

fn rows() -> impl Iterator<Item = &'static Row> {
    ROWS.iter().copied().flatten()
}

/// Returns the names of the optional interfaces of this build.
pub fn optional_interfaces() -> impl Iterator<Item = &'static str> {
    rows().flat_map(|row| row.names).copied()
}

/// The row that serves an import. An exact match comes first, because a later version may need other engines.
fn find(import: &str) -> Option<&'static Row> {
    let exact = rows().find(|row| row.names.contains(&import));
    exact.or_else(|| rows().find(|row| row.names.iter().any(|name| is_compatible(name, import))))
}

/// The row that serves an interface under a label.
pub(crate) fn find_labeled(interface: &str) -> Option<&'static LabeledRow> {
    LABELED_ROWS.iter().copied().flatten().find(|row| row.name == interface || is_compatible(row.name, interface))
}

/// Whether a label selects what this interface refers to. Other interfaces are the same under any label.
pub fn depends_on_label(interface: &str) -> bool {
    find_labeled(interface).is_some()
}

/// Links all imports of this WASI version, including those of `dhow-host`.
pub fn add_to_linker(linker: &mut Linker<Guest>, wasi: Wasi) -> wasmtime::Result<()> {
    dhow_host::add_to_linker(linker)?;
    add_rows(linker, Wasi::P2)?;
    if wasi == Wasi::P3 {
        dhow_host::add_p3_to_linker(linker)?;
        add_rows(linker, Wasi::P3)?;
    }
    Ok(())
}

fn add_rows(linker: &mut Linker<Guest>, wasi: Wasi) -> wasmtime::Result<()> {
    rows().filter(|row| row.wasi == wasi).try_for_each(|row| (row.add_to_linker)(linker))
}

/// Links all imports of a preview 1 command.
pub fn add_p1_to_linker(linker: &mut wasmtime::Linker<Guest>, module: &wasmtime::Module) -> wasmtime::Result<()> {
    #[cfg(feature = "services")]
    crate::services::sqlite::modules::add_to_linker(linker)?;
    dhow_host::add_p1_to_linker(linker, module)
}

/// Whether this build offers an import such as `dhow_v1.stop_notice` to preview 1 commands.
pub fn is_p1_extension(import: &str) -> bool {
    let Some((module, function)) = import.split_once('.') else { return false };
    #[cfg(feature = "services")]
    if module == dhow_host::DHOW_MODULE && crate::services::sqlite::modules::FUNCTIONS.contains(&function) {
        return true;
    }
    dhow_host::is_p1_extension(module, function)
}

/// Whether this build implements an import such as `wasi:cli/exit@0.2.3`.
pub fn is_known_import(name: &str) -> bool {
    find(name).is_some() || dhow_host::is_core_import(name)
}

/// The WASI version that an engine needs for this interface; `None` if any will do.
pub fn required_wasi(interface: &str) -> Option<Wasi> {
    find(interface).map(|row| row.wasi).filter(|wasi| *wasi == Wasi::P3).or_else(|| Wasi::of(interface))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imports_are_known_by_name_and_minor_version() {
        for name in [
            "wasi:cli/exit@0.2.0",
            "wasi:cli/exit@0.2.99",
            "wasi:http/types@0.2.12",
            "wasi:sockets/tcp@0.2.3",
            "wasi:cli/exit@0.3.0",
            "dhow:pod/lifecycle@0.1.7",
            "dhow:kubernetes/client@0.1.0",
            "dhow:serial/ports@0.1.0",
            "wasi:logging/logging",
            "wasi:keyvalue/store@0.2.0-draft2",
            "wasi:http/client@0.3.2",
            "wasi:http/client@0.3.0-rc-2026-03-15",
            "wasi:io/poll@0.2.0-rc-2023-11-10",
            "wasi:io/poll@0.2.0-rc-2023-10-18",
        ] {
            assert!(is_known_import(name), "{name}");
        }
        for name in [
            "wasi:cli/exit@0.4.0",
            "wasi:http/client@0.2.0",
            "wasi:nn/graph@0.2.0",
            "env",
            "wasi:cli/exit@0.2.0-rc-2023",
            "wasi:io/poll@0.2.0-rc-2023-12-05",
            "acme:x/y@1.0.0",
            "dhow:kubernetes/client@0.2.0",
            "dhow:kubernetes/server@0.1.0",
        ] {
            assert!(!is_known_import(name), "{name}");
        }
        let of = required_wasi;
        assert_eq!(of("wasi:cli/run@0.2.3"), Some(Wasi::P2));
        assert_eq!(of("wasi:http/handler@0.3.0"), Some(Wasi::P3));
        assert_eq!([of("wasi:keyvalue/store@0.2.0-draft"), of("acme:x/y@0.3.0"), of("wasi:cli/run")], [None; 3]);
    }
}
