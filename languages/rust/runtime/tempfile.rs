/// Stands in for `std::env::temp_dir` in the crate `tempfile`.
fn default_temp_dir() -> std::path::PathBuf {
    std::env::var_os("TMPDIR").unwrap_or("/tmp".into()).into()
}
