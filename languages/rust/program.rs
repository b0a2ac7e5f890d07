//! Refuses a tokio server that would be Ready and drop every connection.
//!
//! Before Rust 1.97, the C library refuses to make an accepted socket non-blocking, and servers ignore that error. The
//! result is examined because a project's own command can use any toolchain. Both signs survive stripping.

/// The location of a panic in `TcpListener`, after the folder `tokio-VERSION`.
const LISTENER: &str = "/src/net/tcp/listener.rs";

/// The generator of the C library's bindings, in the section `producers`. Its minor version follows.
const BINDINGS: &str = "\rwit-bindgen-c\x060.";
const BINDINGS_MIN: &str = "53";

pub(super) fn check(program: &[u8]) -> Result<(), &'static str> {
    let text = String::from_utf8_lossy(program);
    let is_old = text.rsplit_once(BINDINGS).and_then(|(_, rest)| rest.get(..2)).is_some_and(|it| it < BINDINGS_MIN);
    let is_of_tokio =
        |(at, _)| text[..at].rsplit('/').next().is_some_and(|it| it == "tokio" || it.starts_with("tokio-1."));
    if is_old && text.match_indices(LISTENER).any(is_of_tokio) {
        return Err("this tokio server would drop every connection, because its Rust is older than 1.97\nhint: run \
                    `rustup toolchain install 1.100.0 --target wasm32-wasip2 && rustup override set 1.100.0`");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_with_an_old_library_is_refused() {
        for (file, bindings, is_ok) in [
            ("tokio-1.55.1/src/net/tcp/listener.rs", "51.0", false),
            ("tokio-1.55.1/src/net/tcp/listener.rs", "53.1", true),
            ("tokio-1.55.1/src/net/tcp/stream.rs", "51.0", true),
            ("other-1.0.0/src/net/tcp/listener.rs", "51.0", true),
        ] {
            assert_eq!(
                check(format!("/a/{file}\0{BINDINGS}{bindings}").as_bytes()).is_ok(),
                is_ok,
                "{file} {bindings}"
            );
        }
    }
}
