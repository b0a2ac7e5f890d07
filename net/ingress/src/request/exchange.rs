//! The state of one request that lasts until the end of its response, and the headers that every exchange gets.

use crate::access_log::Entry;
use crate::auth::external_auth::pass_cookies;
use crate::downstream::client::Client;
use crate::request::body::ResponseBody;
use crate::settings::Shared;
use dhow_routes::{Admission, ExternalAuth, LimitedClient, Rule};
use dhow_types::Rng;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, header};
use ring::rand::{SystemRandom, generate};
use std::sync::{Arc, LazyLock};

pub(crate) static REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// Makes the request IDs of processes differ: the generators of connections have the same seeds everywhere.
static ID_KEY: LazyLock<u128> =
    LazyLock::new(|| generate(&SystemRandom::new()).map_or(0, |bytes| u128::from_ne_bytes(bytes.expose())));

/// One request and its response. A route without these features allocates nothing here.
#[derive(Default)]
pub(crate) struct Exchange {
    counted: Option<Box<Counted>>,
    /// The answer of the server that admitted the request.
    pub(crate) approval: Option<Box<(Arc<ExternalAuth>, HeaderMap)>>,
    pub(crate) entry: Option<Box<Entry>>,
}

/// A request that counts against `limit-connections`.
struct Counted(Arc<Shared>, LimitedClient);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.limiter.lock().release(&self.1);
    }
}

impl Exchange {
    /// Gives a request an ID unless it has one, and starts its line in the access log.
    pub(crate) fn begin<B>(client: &Client, request: &mut Request<B>) -> Self {
        // A Pod's request arrives as it would without a route.
        if client.caller().is_some() {
            return Self::default();
        }
        // One allocation at most, for this and the five forwarded headers.
        request.headers_mut().reserve(6);
        request.headers_mut().entry(&REQUEST_ID).or_insert_with(|| request_id(client.next_number()));
        let entry = client.shared.settings.access_log.as_ref().map(|log| log.begin(client, request));
        Self { entry, ..Self::default() }
    }

    /// Records the request's rule.
    pub(crate) fn route(&mut self, rule: &Rule) {
        if let Some(entry) = &mut self.entry {
            entry.route(rule);
        }
    }

    /// Whether the request is within the limits of its rule.
    pub(crate) fn admit(&mut self, client: &Client, rule: &Rule) -> bool {
        let Some(limits) = rule.policy.limits.as_ref().filter(|limits| limits.apply_to(client.addr.ip())) else {
            return true;
        };
        let admission =
            client.shared.limiter.lock().admit(client.switch.now(), (&rule.origin, limits), client.addr.ip());
        match admission {
            Admission::Admitted => {}
            Admission::Counted(counted) => self.counted = Some(Box::new(Counted(client.shared.clone(), counted))),
            Admission::Refused => return false,
        }
        true
    }

    /// Completes the head of the response.
    pub(crate) fn respond(&mut self, client: &Client, response: &mut Response<ResponseBody>) {
        if let Some(approval) = self.approval.take() {
            pass_cookies(&approval.0, &approval.1, response);
        }
        if let Some(hsts) = client.shared.settings.hsts.as_ref().filter(|_| client.is_tls) {
            response.headers_mut().entry(header::STRICT_TRANSPORT_SECURITY).or_insert_with(|| hsts.0.clone());
        }
        if let Some(entry) = &mut self.entry {
            entry.status = response.status().as_u16();
        }
    }
}

/// Formats 32 hexadecimal digits, as nginx does. They are unique, but not secret.
fn request_id(number: u64) -> HeaderValue {
    let half = |key: u64| Rng::new(number ^ key).next_u64();
    let id = u128::from(half((*ID_KEY >> 64) as u64)) << 64 | u128::from(half(*ID_KEY as u64));
    let digits: [u8; 32] = std::array::from_fn(|at| b"0123456789abcdef"[(id >> (4 * at)) as usize & 15]);
    HeaderValue::from_bytes(&digits).expect("hexadecimal digits are a valid header value")
}
