//! Links `wasi:tls`. The sessions are in `dhow-host`, because only that crate can implement Wasmtime's trait for `Guest`.

use dhow_host::{Guest, Wasi};
use wasmtime::component::Linker;
use wasmtime_wasi_tls::{p2, p3};

use crate::row::Row;

pub(crate) const ROWS: &[Row] = &[
    Row { names: &["wasi:tls/types@0.2.0-draft"], wasi: Wasi::P2, add_to_linker },
    Row {
        names: &["wasi:tls/types@0.3.0-draft", "wasi:tls/client@0.3.0-draft"],
        wasi: Wasi::P3,
        add_to_linker: p3::add_to_linker::<Guest>,
    },
];

fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    p2::add_to_linker(linker, p2::LinkOptions::default().tls(true))
}
