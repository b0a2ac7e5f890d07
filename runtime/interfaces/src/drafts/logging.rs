//! `wasi:logging`: writes lines with a level and a context to the container's standard error.

use dhow_host::{Guest, Wasi};
use wasmtime::StoreContextMut;
use wasmtime::component::{ComponentType, Lift, Linker};
use wasmtime_wasi::p2::StreamError;

use crate::row::Row;

/// The names under which guests look for it; some toolchains drop the version of the draft.
const INTERFACES: &[&str] = &["wasi:logging/logging", "wasi:logging/logging@0.1.0-draft"];

pub(crate) const ROWS: &[Row] = &[Row { names: INTERFACES, wasi: Wasi::P2, add_to_linker }];

/// How bad it is.
#[derive(Clone, ComponentType, Copy, Debug, Lift)]
#[component(enum)]
#[repr(u8)]
#[allow(dead_code, reason = "guests construct the variants")]
enum Level {
    #[component(name = "trace")]
    Trace,
    #[component(name = "debug")]
    Debug,
    #[component(name = "info")]
    Info,
    #[component(name = "warn")]
    Warn,
    #[component(name = "error")]
    Error,
    #[component(name = "critical")]
    Critical,
}

/// Links it under both names.
fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    for interface in INTERFACES {
        let mut l = linker.instance(interface)?;
        l.func_wrap_async(
            "log",
            |mut store: StoreContextMut<'_, Guest>, (level, context, message): (Level, String, String)| {
                Box::new(async move { write(store.data_mut(), &line(level, &context, &message)).await })
            },
        )?;
    }
    Ok(())
}

/// One message is one line: whoever reads the log must not take a part of it for another's.
fn line(level: Level, context: &str, message: &str) -> String {
    let level = format!("{level:?}").to_uppercase();
    let colon = if context.is_empty() { "" } else { ": " };
    let flat = |text: &str| text.trim_end().replace('\n', "\\n");
    format!("{level:<5} {}{colon}{}\n", flat(context), flat(message))
}

/// Waits, as the guest's own writing does, while the log takes nothing.
pub(crate) async fn write(guest: &mut Guest, line: &str) -> wasmtime::Result<()> {
    let mut rest = bytes::Bytes::copy_from_slice(line.as_bytes());
    while !rest.is_empty() {
        let permit = guest.log.write_ready().await;
        let result = permit.and_then(|permit| guest.log.write(rest.split_to(permit.min(rest.len()))));
        match result {
            Ok(()) => {}
            // Nobody reads it any more.
            Err(StreamError::Closed) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_one_line_with_its_level_and_context() {
        assert_eq!(line(Level::Info, "http", "served"), "INFO  http: served\n");
        assert_eq!(line(Level::Critical, "", "two\nlines\n"), "CRITICAL two\\nlines\n");
    }
}
