/// Gives the crate `hostname` the name that the node sets.
#[cfg(target_os = "wasi")]
mod sys {
    pub fn get() -> std::io::Result<std::ffi::OsString> {
        std::env::var_os("HOSTNAME").ok_or(std::io::ErrorKind::NotFound.into())
    }
}
