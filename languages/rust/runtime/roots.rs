/// Returns the certificate authorities of rustls-platform-verifier.
#[cfg(target_os = "wasi")]
fn load_roots_of_node() -> Result<Vec<rustls::pki_types::CertificateDer<'static>>, String> {
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject as _;
    let read = |file: &str| CertificateDer::pem_file_iter(file)?.collect::<Result<Vec<_>, _>>();
    if let Ok(file) = std::env::var("SSL_CERT_FILE") {
        return read(&file).map_err(|err| format!("reading `{file}` (SSL_CERT_FILE): {err}"));
    }
    // A small or an older node has no bundle.
    let of_node = read("/dev/ca-bundle").ok().filter(|roots| !roots.is_empty());
    Ok(of_node.unwrap_or_else(|| webpki_root_certs::TLS_SERVER_ROOT_CERTS.to_vec()))
}
