//! Verifies tokens from other issuers with their published keys (RFC 7517).

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// The longest token that is looked at. One that names hundreds of groups is shorter.
const TOKEN_BYTES_MAX: usize = 64 << 10;

/// The algorithms that are understood.
pub const TOKEN_ALGORITHMS: [&str; 8] = ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384"];

/// The public keys of an issuer.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct KeySet {
    #[serde(default)]
    keys: Vec<Jwk>,
}

#[derive(Clone, Debug, Deserialize)]
struct Jwk {
    kty: String,
    #[serde(default)]
    kid: String,
    #[serde(default, rename = "use")]
    usage: String,
    #[serde(default)]
    crv: String,
    #[serde(default)]
    n: String,
    #[serde(default)]
    e: String,
    #[serde(default)]
    x: String,
    #[serde(default)]
    y: String,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    #[serde(default)]
    kid: String,
}

/// What a token says of itself. Nobody has vouched for it.
pub fn unverified_claims<T: DeserializeOwned>(token: &str) -> Option<T> {
    part(token.split('.').nth(1).filter(|_| token.len() <= TOKEN_BYTES_MAX)?)
}

fn part<T: DeserializeOwned>(text: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

impl KeySet {
    /// What a token says that one of these keys has signed, by one of the algorithms; `None` for every other text.
    /// Whether it is over is for the caller to see, who knows the time.
    pub fn verify<T: DeserializeOwned>(&self, token: &str, algorithms: &[String]) -> Option<T> {
        if token.len() > TOKEN_BYTES_MAX {
            return None;
        }
        let (signed, signature) = token.rsplit_once('.')?;
        let (head, claims) = signed.split_once('.')?;
        let Header { alg, kid } = part(head)?;
        if !algorithms.contains(&alg) {
            return None;
        }
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        let named = self.keys.iter().filter(|key| kid.is_empty() || key.kid.is_empty() || key.kid == kid);
        let mut able = named.filter(|key| matches!(key.usage.as_str(), "" | "sig"));
        able.any(|key| key.has_signed(&alg, signed.as_bytes(), &signature)).then(|| part(claims))?
    }
}

impl Jwk {
    fn has_signed(&self, alg: &str, message: &[u8], signed: &[u8]) -> bool {
        let decoded = |text: &str| URL_SAFE_NO_PAD.decode(text).unwrap_or_default();
        let rsa = |parameters: &'static RsaParameters| {
            let key = RsaPublicKeyComponents { n: decoded(&self.n), e: decoded(&self.e) };
            self.kty == "RSA" && key.verify(parameters, message, signed).is_ok()
        };
        let point = |curve: &str, algorithm: &'static dyn VerificationAlgorithm| {
            let key = UnparsedPublicKey::new(algorithm, [vec![4], decoded(&self.x), decoded(&self.y)].concat());
            self.kty == "EC" && self.crv == curve && key.verify(message, signed).is_ok()
        };
        match alg {
            "RS256" => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => rsa(&signature::RSA_PSS_2048_8192_SHA256),
            "PS384" => rsa(&signature::RSA_PSS_2048_8192_SHA384),
            "PS512" => rsa(&signature::RSA_PSS_2048_8192_SHA512),
            "ES256" => point("P-256", &signature::ECDSA_P256_SHA256_FIXED),
            "ES384" => point("P-384", &signature::ECDSA_P384_SHA384_FIXED),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{PublicKey, TokenKey};
    use serde_json::{Value, json};

    /// The example of RFC 7515, A.2.
    const RSA: &str = r#"{"kty": "RSA", "n": "ofgWCuLjybRlzo0tZWJjNiuSfb4p4fAkd_wWJcyQoTbji9k0l8W26mPddxHmfHQp-Vaw-4qPCJrcS2mJPMEzP1Pt0Bm4d4QlL-yRT-SFd2lZS-pCgNMsD1W_YpRPEwOWvG6b32690r2jZ47soMZo9wGzjb_7OMg0LOL-bSf63kpaSHSXndS5z5rexMdbBYUsLA9e-KXBdQOS-UTo7WTBEMa2R2CapHg665xsmtdVMTBQY4uDZlxvb3qCo5ZwKh9kG4LT6_I5IhlJH7aGhyxXFvUK-DWNmoudF8NAco9_h9iaGNj8q2ethFkMLs91kzk2PAcDTW9gb54h4FRWyuXpoQ", "e": "AQAB"}"#;
    const RSA_TOKEN: &str = "eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ.cC4hiUPoj9Eetdgtv3hF80EGrhuB__dzERat0XF9g2VtQgr9PJbu3XOiZj5RZmh7AAuHIm4Bh-0Qc_lF5YKt_O8W2Fp5jujGbds9uJdbF9CUAr7t1dnZcAcQjbKBYNX4BAynRFdiuB--f_nZLgrnbyTyWzO75vRK5h6xBArLIARNPvkSjtQBMHlb1L07Qe7K0GarZRmB_eSN9383LcOLn6_dO--xi12jzDwusC-eOkHWEsqtFZESc6BfI7noOPqvhJ1phCnvWh6IeYI2w9QOYEUipUTI8np6LbgGY9Fs98rqVt5AXLIhWkWywlVmtVrBp0igcN_IoypGlUPQGe77Rw";

    #[test]
    fn a_token_is_believed_by_a_published_key_and_a_wanted_algorithm_alone() {
        let all = TOKEN_ALGORITHMS.map(str::to_owned);
        let set = |keys: &[Value]| serde_json::from_value::<KeySet>(json!({"keys": keys})).unwrap();
        let rsa: Value = serde_json::from_str(RSA).unwrap();
        let claims: Value = set(std::slice::from_ref(&rsa)).verify(RSA_TOKEN, &all).unwrap();
        assert_eq!(claims["iss"], "joe");
        assert_eq!(set(std::slice::from_ref(&rsa)).verify::<Value>(RSA_TOKEN, &["ES256".to_owned()]), None);
        let mut encrypts = rsa.clone();
        encrypts["use"] = json!("enc");
        assert_eq!(set(&[encrypts]).verify::<Value>(RSA_TOKEN, &all), None);

        let key = TokenKey::from_pem(&crate::new_key().unwrap()).unwrap();
        let PublicKey { id, x, y } = key.public();
        let ec = json!({"kty": "EC", "crv": "P-256", "kid": id, "x": x, "y": y, "alg": "ES256", "use": "sig"});
        let token = key.sign(&json!({"iss": "x"})).unwrap();
        let both = set(&[rsa.clone(), ec.clone()]);
        assert_eq!(both.verify::<Value>(&token, &all), Some(json!({"iss": "x"})));
        assert_eq!(unverified_claims::<Value>(&token), Some(json!({"iss": "x"})));
        assert_eq!(set(&[rsa]).verify::<Value>(&token, &all), None);
        for bad in [&token[..token.len() - 2], &token[1..], "", "a.b", "..", "a.b.c"] {
            assert_eq!(both.verify::<Value>(bad, &all), None, "{bad}");
        }
    }
}
