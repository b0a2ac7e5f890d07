/// Returns the home folder for the crate `home`.
#[cfg(target_os = "wasi")]
fn home_dir_inner() -> Option<std::path::PathBuf> {
    std::env::var_os("HOME").map(Into::into)
}
