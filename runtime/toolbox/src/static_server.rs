//! The built-in static file server. `static/` holds its source, and `static/build.sh` builds it.

/// The name of the image, which every node has without a pull.
pub const IMAGE: &str = "dhow.dev/static:latest";

/// The program. It is unpacked at each call.
pub fn wasm() -> Vec<u8> {
    crate::unpack(include_bytes!("../static/static.wasm.gz"))
}

/// The digest of [`wasm`], `sha256:…`.
pub fn digest() -> String {
    crate::recorded_digest(include_str!("../static/built.txt"), "static.wasm")
}

/// Whether this is the image's name, with or without its tag.
pub fn is_image(name: &str) -> bool {
    name == IMAGE || IMAGE.strip_prefix(name) == Some(":latest")
}
