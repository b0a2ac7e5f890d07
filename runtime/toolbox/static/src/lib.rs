//! The built-in static file server: a `wasi:http` handler that serves one directory.
//!
//! Invariant: every file is opened relative to the root's descriptor, or to that of a volume mounted below the root, so
//! the host refuses paths and symbolic links that lead elsewhere.

mod content_type;
mod headers;
mod path;
mod respond;
mod site;

use wasip2::http::types::{IncomingRequest, Method, ResponseOutparam};

use respond::{Request, Response};
use site::{Entry, Fallback, Site};

const INDEX: &str = "index.html";
const NOT_FOUND: &str = "404.html";

struct Server;

wasip2::http::proxy::export!(Server);

impl wasip2::exports::http::incoming_handler::Guest for Server {
    fn handle(incoming: IncomingRequest, out: ResponseOutparam) {
        let request = Request::new(&incoming);
        let response = match incoming.method() {
            Method::Get | Method::Head => Site::open().and_then(|site| route(&site, &request)),
            _ => Ok(Response::plain(405, "Method Not Allowed").with("allow", "GET, HEAD")),
        };
        let response = response.unwrap_or_else(|error| {
            eprintln!("error: {error}");
            Response::plain(500, "Internal Server Error")
        });
        response.send(&request, out);
    }
}

fn route(site: &Site, request: &Request) -> Result<Response, String> {
    let (raw, query) = request.target.split_at(request.target.find('?').unwrap_or(request.target.len()));
    let Some(path) = path::decode(raw) else { return Ok(Response::plain(400, "Bad Request")) };
    let is_hidden = !site.serves_dotfiles && path::is_hidden(&path);
    if !is_hidden {
        let index = if path.is_empty() { INDEX.to_owned() } else { format!("{path}/{INDEX}") };
        match site.find(&path)? {
            Entry::File(file) if !raw.ends_with('/') => return respond::file(site, request, 200, &path, file),
            Entry::Directory => match site.find(&index)? {
                Entry::File(file) if raw.ends_with('/') => return respond::file(site, request, 200, &index, file),
                Entry::File(_) => {
                    // A relative location is right behind a proxy that strips a prefix, and cannot name another host.
                    let name = raw.rsplit('/').next().unwrap_or_default();
                    return Ok(Response::plain(301, "Moved Permanently").with("location", format!("./{name}/{query}")));
                }
                _ => {}
            },
            _ => {}
        }
    }
    // A missing script or image is an error, while a page may be a route of a single-page application.
    let has_extension = path.rsplit('/').next().is_some_and(|name| name.contains('.'));
    let is_page = !is_hidden && (!has_extension || request.header("accept").contains("text/html"));
    let not_found = site.find(NOT_FOUND)?;
    let fallback = match &site.fallback {
        Fallback::File(path) => Some(path.as_str()),
        Fallback::Auto if !matches!(not_found, Entry::File(_)) => Some(INDEX),
        Fallback::Auto | Fallback::None => None,
    };
    if let Some(fallback) = fallback.filter(|_| is_page) {
        match site.find(fallback)? {
            Entry::File(file) => return respond::file(site, request, 200, fallback, file),
            _ if matches!(site.fallback, Fallback::Auto) => {}
            _ => return Err(format!("`STATIC_FALLBACK` names `{fallback}`, which is not a file of the site")),
        }
    }
    match not_found {
        Entry::File(file) => respond::file(site, request, 404, NOT_FOUND, file),
        _ => Ok(Response::plain(404, "Not Found")),
    }
}
