//! Verifies a ServiceAccount token as a generic OpenID Connect client does, using the documents that the issuer publishes.
//! Upstream's program falls back to public CAs; this one trusts only the cluster's CA.

use std::io::{ErrorKind, Read, Write};
use std::net::ToSocketAddrs;
use std::time::{SystemTime, UNIX_EPOCH};

use base64ct::{Base64UrlUnpadded, Encoding};
use p256::EncodedPoint;
use p256::ecdsa::signature::Verifier;
use p256::ecdsa::{Signature, VerifyingKey};
use serde_json::Value;

use crate::flags::Flags;
use crate::time::log;
use crate::{Outcome, files, http, tls};

/// Where a pod has what it trusts and shows to the API server.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

pub fn main(flags: Flags) -> Outcome {
    let token = files::read(flags.text("token-path").ok_or("--token-path is missing")?)?;
    let token = String::from_utf8(token).map_err(|error| error.to_string())?;
    log("OK: Got token");
    let [head, claims, signature] = token.trim().split('.').collect::<Vec<_>>()[..] else {
        return Err("the token has no three parts".to_owned());
    };
    let (head_json, claims_json) = (json(head)?, json(claims)?);
    let issuer = claims_json["iss"].as_str().ok_or("the token names no issuer")?;
    log(&format!("OK: got issuer {issuer}"));
    let configuration = get(&format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/')))?;
    if configuration["issuer"] != issuer {
        return Err(format!("issuer did not match: expected {issuer}, got {}", configuration["issuer"]));
    }
    log(&format!("OK: Constructed OIDC provider for issuer {issuer}"));
    let keys = get(configuration["jwks_uri"].as_str().ok_or("the issuer has no jwks_uri")?)?;
    let key = keys["keys"].as_array().into_iter().flatten().find(|key| key["kid"] == head_json["kid"]);
    let key = key_of(key.ok_or("the issuer does not publish the token's key")?)?;
    let signature = Signature::from_slice(&decoded(signature)?).map_err(|error| error.to_string())?;
    key.verify(format!("{head}.{claims}").as_bytes(), &signature).map_err(|_| "failed to verify signature")?;
    log("OK: Validated signature on JWT");
    let audience = flags.text("audience").unwrap_or_default();
    let audiences = match &claims_json["aud"] {
        Value::Array(all) => all.clone(),
        one => vec![one.clone()],
    };
    if !audiences.iter().any(|one| one == audience) {
        return Err(format!("expected audience {audience:?} got {audiences:?}"));
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    if claims_json["exp"].as_u64().is_none_or(|end| end <= now) {
        return Err("token is expired".to_owned());
    }
    log(&format!("OK: Got valid claims from token!\n{claims_json}"));
    Ok(())
}

fn decoded(part: &str) -> Result<Vec<u8>, String> {
    Base64UrlUnpadded::decode_vec(part).map_err(|error| format!("{part}: {error}"))
}

fn json(part: &str) -> Result<Value, String> {
    serde_json::from_slice(&decoded(part)?).map_err(|error| error.to_string())
}

/// A JSON Web Key on the curve P-256.
fn key_of(key: &Value) -> Result<VerifyingKey, String> {
    if key["kty"] != "EC" || key["crv"] != "P-256" {
        return Err(format!("unexpected kind of key: {key}"));
    }
    let coordinate = |name: &str| -> Result<[u8; 32], String> {
        let bytes = decoded(key[name].as_str().unwrap_or_default())?;
        bytes.try_into().map_err(|_| format!("the key's {name} has not 32 bytes"))
    };
    let point = EncodedPoint::from_affine_coordinates(&coordinate("x")?.into(), &coordinate("y")?.into(), false);
    VerifyingKey::from_encoded_point(&point).map_err(|error| error.to_string())
}

/// Fetches a document in the name of the pod's service account.
fn get(url: &str) -> Result<Value, String> {
    let fault = |why: String| format!("Get {url:?}: {why}");
    let rest = url.strip_prefix("https://").ok_or_else(|| fault("no https".to_owned()))?;
    let (place, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let (host, port) = place.rsplit_once(':').unwrap_or((place, "443"));
    let at = port.parse::<u16>().ok().and_then(|port| (host, port).to_socket_addrs().ok()?.next());
    let at = at.ok_or_else(|| fault(format!("lookup {host}: no such host")))?;
    let [authorities, token] = ["ca.crt", "token"].map(|name| files::read(&format!("{ACCOUNT}/{name}")));
    let (authorities, token) = (authorities?, token?);
    let mut stream = tls::connect(host, at, &authorities).map_err(|error| fault(error.to_string()))?;
    let token = String::from_utf8_lossy(&token);
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {place}\r\nAuthorization: Bearer {}\r\nConnection: close\r\n\r\n",
        token.trim()
    );
    stream.write_all(request.as_bytes()).map_err(|error| fault(error.to_string()))?;
    let mut answer = Vec::new();
    match stream.read_to_end(&mut answer) {
        // Some servers hang up without a word; whether the answer is whole is seen by its length.
        Err(error) if error.kind() != ErrorKind::UnexpectedEof => return Err(fault(error.to_string())),
        _ => {}
    }
    match http::read(&answer).map_err(|why| fault(why.to_owned()))? {
        (200, body) => serde_json::from_str(&body).map_err(|error| fault(error.to_string())),
        (status, body) => Err(fault(format!("{status}: {body}"))),
    }
}
