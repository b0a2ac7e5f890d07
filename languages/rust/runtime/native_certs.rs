/// Gives rustls-native-certs 0.8 the node's certificate authorities.
#[cfg(target_os = "wasi")]
mod platform {
    pub fn load_native_certs() -> super::CertificateResult {
        let mut found = super::CertificateResult::default();
        super::load_pem_certs("/dev/ca-bundle".as_ref(), &mut found);
        found
    }
}
