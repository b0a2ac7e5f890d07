//! The `clientConfig` of admission and conversion webhooks.

use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

/// The port of a Service that names none.
const PORT: i64 = 443;
const URL_FORM: &str = "; desired format: https://host[/path]";

/// Fills the port of the Service that a `clientConfig` names.
pub(super) fn default(config: &mut Tree) {
    if meta::at(config, "service").is_some() {
        meta::set_default(config, "service.port", PORT);
    }
}

/// Finds the faults of a `clientConfig`: it names either a URL or a Service.
pub(super) fn validate(path: &Path<'_>, config: &Tree, faults: &mut Faults) {
    match (meta::at(config, "url"), meta::at(config, "service")) {
        (Some(url), None) => validate_url(&path.field("url"), url.as_str().unwrap_or_default(), faults),
        (None, Some(service)) => validate_service(&path.field("service"), service, faults),
        _ => faults.push(Fault::required(path, "exactly one of url or service is required")),
    }
}

fn validate_url(path: &Path<'_>, url: &str, faults: &mut Faults) {
    let mut fault = |value: &str, words: String| faults.push(Fault::invalid(path, value, words));
    let (rest, fragment) = url.split_once('#').unwrap_or((url, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (scheme, rest) = rest.split_once("://").unwrap_or(("", ""));
    let authority = rest.split('/').next().unwrap_or_default();
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    if scheme != "https" {
        fault(scheme, format!("'https' is the only allowed URL scheme{URL_FORM}"));
    }
    if host.is_empty() {
        fault(host, format!("host must be specified{URL_FORM}"));
    }
    if !user.is_empty() {
        fault(user, "user information is not permitted in the URL".to_owned());
    }
    if !fragment.is_empty() {
        fault(fragment, "fragments are not permitted in the URL".to_owned());
    }
    if !query.is_empty() {
        fault(query, "query parameters are not permitted in the URL".to_owned());
    }
}

fn validate_service(path: &Path<'_>, service: &Tree, faults: &mut Faults) {
    for field in ["name", "namespace"] {
        validate::required(path, service, field, faults);
    }
    let port = meta::int(service, "port").unwrap_or(PORT);
    if let Some(why) = validate::port(port).first() {
        faults.push(Fault::invalid(path.field("port"), port, format!("port is not valid: {why}")));
    }
    let path = path.field("path");
    let given = meta::text(service, "path");
    if matches!(given, "" | "/") {
        return;
    }
    let Some(inner) = given.strip_prefix('/') else {
        return faults.push(Fault::invalid(path, given, "must start with a '/'"));
    };
    for (i, segment) in inner.strip_suffix('/').unwrap_or(inner).split('/').enumerate() {
        let whys = match segment {
            "" => vec![format!("segment[{i}] may not be empty")],
            segment => {
                let whys = validate::dns1123_subdomain(segment).into_iter();
                whys.map(|why| format!("segment[{i}]: {why}")).collect()
            }
        };
        validate::push_all(&path, given, whys, faults);
    }
}
