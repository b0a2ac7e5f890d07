/// Gives rustls-native-certs 0.7 the node's certificate authorities.
#[cfg(target_os = "wasi")]
mod platform {
    pub fn load_native_certs() -> std::io::Result<Vec<super::CertificateDer<'static>>> {
        super::load_pem_certs("/dev/ca-bundle".as_ref())
    }
}
