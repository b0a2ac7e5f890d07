//! Admits TLS connections that carry a link instead of HTTP.

use crate::access::auth::{self, ClientCertificate};
use crate::router::connections::Connection;
use crate::router::{App, check_key};
use dhow_api::status::ApiError;
use dhow_gate::user::CONTROL_NODES;
use http::HeaderMap;

/// Accepts a node or control node with a current key, within its share of the server's connections.
pub(super) async fn admit(
    app: &App,
    connection: &Connection,
    certificate: Option<&ClientCertificate>,
) -> Result<(), ApiError> {
    if app.membership.member.witness {
        return Err(app.membership.witness_error());
    }
    let user = auth::authenticate(&app.access, certificate, &HeaderMap::new())?;
    if user.node().is_none() && !user.is_in(CONTROL_NODES) {
        return Err(ApiError::unauthorized());
    }
    check_key(app, certificate).await?;
    connection.reserve(&user)
}
