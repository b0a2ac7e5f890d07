//! Authenticates a server by a preset join token.

use crate::{ClientError, bootstrap_get};
use dhow_pki::token::{JoinToken, PresetToken};

/// Returns a join token that pins the server's CA, once the server has proved that it knows `token`. Sends no secret.
pub async fn pin_preset(server: &str, token: &PresetToken) -> Result<JoinToken, ClientError> {
    let nonce = PresetToken::random_text()?;
    let bundle = bootstrap_get(server, "/cacerts").await?;
    let proof = bootstrap_get(server, &format!("/cacerts?proof={}&nonce={nonce}", token.id)).await?;
    token.pin(&String::from_utf8_lossy(&bundle), &nonce, &proof).ok_or_else(|| ClientError::Body {
        server: server.to_owned(),
        what: "it does not prove that the server knows the preset token; check the address and the server's version"
            .to_owned(),
    })
}
