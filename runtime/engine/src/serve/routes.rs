//! Routes requests by path to the programs of a container, as Spin does for the components of an application.
//!
//! A route is a path in which `:name` matches any one segment and a trailing `/...` matches the rest. The most specific
//! matching route wins, comparing segments from left to right.

use std::net::SocketAddr;

use bytes::Bytes;
use dhow_host::CallOrigin;
use dhow_runtime_contract::{SpinComponent, StaticResponse};
use dhow_spin::INTERNAL_DOMAIN;
use dhow_types::ColdSort;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use wasmtime_wasi_http::WasiBody;

use super::page;

/// Where Spin itself answers: whether the application is there. Probes are often set up to ask it.
const HEALTH: &str = "/.well-known/spin/health";
/// What no program is ever asked.
const RESERVED: &str = "/.well-known/spin/";
/// The end of a route that goes on for whatever follows. Spin takes `/*` for the same.
const REST: &str = "/...";
/// What begins the name of each header that tells what a segment stands for.
const MATCH: &str = "spin-path-match-";

/// The routes of an application.
pub(super) struct Routes {
    /// The most specific first.
    public: Vec<Route>,
    /// For each component's ID, the route of the calls to it.
    internal: Vec<(String, Route)>,
}

struct Route {
    /// As it is written, and without its open end.
    text: HeaderValue,
    exact: HeaderValue,
    segments: Vec<Segment>,
    target: Target,
}

enum Target {
    /// The program with this number.
    Program(usize),
    Response(Box<(StatusCode, HeaderMap, Bytes)>),
}

enum Segment {
    Exactly(String),
    /// Any, which the program is told in this header.
    Any(HeaderName),
    /// All that follow, if there are any.
    Rest,
}

/// A path, as the route sees it that leads from there.
struct Fit<'a> {
    route: &'a Route,
    named: Vec<(HeaderName, &'a str)>,
    /// What the end of the route stands for.
    rest: &'a str,
}

impl Routes {
    /// The routes of these programs, in order. `None` if none is a Spin component with an HTTP trigger; the only program
    /// then gets every request.
    pub(super) fn new<'a>(programs: impl Iterator<Item = Option<&'a SpinComponent>>) -> Option<Self> {
        let mut public = Vec::new();
        let mut internal = Vec::new();
        for (number, component) in programs.enumerate() {
            let Some(component) = component.filter(|component| component.serves_http()) else { continue };
            public.extend(component.routes.iter().map(|text| Route::new(text, Target::Program(number))));
            public.extend(component.static_responses.iter().map(|it| Route::new(&it.route, Target::fixed(it))));
            internal.push((component.id.clone(), Route::new(REST, Target::Program(number))));
        }
        public.cold_sort_by(|one, other| one.ranks().cmp(other.ranks()));
        (!internal.is_empty()).then_some(Self { public, internal })
    }

    fn find<'a>(&'a self, path: &'a str, callee: Option<&str>) -> Result<Fit<'a>, (StatusCode, &'static str)> {
        let nowhere = (StatusCode::NOT_FOUND, "no route of the application matches the path\n");
        match callee {
            Some(callee) => {
                let found = self.internal.iter().find(|(id, _)| id.eq_ignore_ascii_case(callee));
                let unknown = (StatusCode::NOT_FOUND, "the application has no such HTTP component\n");
                found.and_then(|(_, route)| route.fit(path)).ok_or(unknown)
            }
            None if path == HEALTH => Err((StatusCode::OK, "OK")),
            None if path.starts_with(RESERVED) => Err(nowhere),
            None => self.public.iter().find_map(|route| route.fit(path)).ok_or(nowhere),
        }
    }

    /// Returns the number of the program that handles the request, and adds the headers that describe its route. An error
    /// is the response to a request that no program handles.
    pub(super) fn direct<B>(
        &self,
        request: &mut Request<B>,
        client: SocketAddr,
    ) -> Result<usize, Box<Response<WasiBody>>> {
        let path = request.uri().path();
        let callee = request.extensions().get::<CallOrigin>().and_then(|call| call.callee.as_deref());
        let named_host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
        let hosts = [request.uri().authority().map(|authority| authority.as_str()), named_host];
        // Components recognize each other's calls by this host.
        if callee.is_none() && hosts.into_iter().flatten().any(is_internal) {
            return Err(Box::new(page(StatusCode::BAD_REQUEST, "only its components can use this host name\n")));
        }
        let host = hosts.into_iter().flatten().next().unwrap_or_default();
        let Fit { route, named, rest } = self.find(path, callee).map_err(|(status, text)| page(status, text))?;
        let program = match &route.target {
            Target::Program(number) => *number,
            Target::Response(fixed) => {
                let (status, headers, body) = (**fixed).clone();
                let mut response = Response::new(Full::new(body).map_err(|never| match never {}).boxed_unsync());
                (*response.status_mut(), *response.headers_mut()) = (status, headers);
                return Err(Box::new(response));
            }
        };
        let scheme = super::scheme::of(request);
        let url = format!("{scheme}://{host}{}", request.uri().path_and_query().map_or(path, |path| path.as_str()));
        let value = |text: String| HeaderValue::from_bytes(text.as_bytes()).unwrap_or(HeaderValue::from_static(""));
        let told = [
            ("spin-path-info", value(rest.to_owned())),
            ("spin-full-url", value(url)),
            ("spin-matched-route", route.text.clone()),
            ("spin-raw-component-route", route.text.clone()),
            ("spin-component-route", route.exact.clone()),
            ("spin-base-path", HeaderValue::from_static("/")),
            ("spin-client-addr", value(client.to_string())),
        ];
        let named: Vec<_> = named.into_iter().map(|(name, text)| (name, value(text.to_owned()))).collect();
        let headers = request.headers_mut();
        // What the client may have sent under these names is no word of ours.
        let forged: Vec<_> = headers.keys().filter(|name| name.as_str().starts_with(MATCH)).cloned().collect();
        for name in forged {
            headers.remove(name);
        }
        for (name, value) in told.map(|(name, value)| (HeaderName::from_static(name), value)).into_iter().chain(named) {
            headers.insert(name, value);
        }
        Ok(program)
    }
}

fn is_internal(authority: &str) -> bool {
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host).as_bytes();
    host[host.len().saturating_sub(INTERNAL_DOMAIN.len())..].eq_ignore_ascii_case(INTERNAL_DOMAIN.as_bytes())
}

impl Target {
    /// The status and the headers were validated when the image was pulled.
    fn fixed(StaticResponse { status, headers, body, .. }: &StaticResponse) -> Self {
        let headers =
            headers.iter().filter_map(|(name, value)| Some((name.parse::<HeaderName>().ok()?, value.parse().ok()?)));
        let mut headers: HeaderMap = headers.collect();
        // The server frames the body.
        headers.remove(header::CONTENT_LENGTH);
        headers.remove(header::TRANSFER_ENCODING);
        let status = StatusCode::from_u16(*status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        Self::Response(Box::new((status, headers, body.clone().into())))
    }
}

impl Route {
    fn new(text: &str, target: Target) -> Self {
        let (exact, rest) = match text.strip_suffix(REST).or_else(|| text.strip_suffix("/*")) {
            Some(exact) => (exact, Some(Segment::Rest)),
            None => (text, None),
        };
        let segments = exact.split('/').filter(|segment| !segment.is_empty()).map(Segment::new);
        let value = |text: &str| HeaderValue::from_bytes(text.as_bytes()).unwrap_or(HeaderValue::from_static(""));
        Self { text: value(text), exact: value(exact), segments: segments.chain(rest).collect(), target }
    }

    /// Smaller, from the beginning, the more it says. A route that ends says more than one that goes on for whatever follows.
    fn ranks(&self) -> impl Iterator<Item = u8> {
        self.segments.iter().map(|segment| match segment {
            Segment::Exactly(_) => 0,
            Segment::Any(_) => 1,
            Segment::Rest => 2,
        })
    }

    fn fit<'a>(&'a self, path: &'a str) -> Option<Fit<'a>> {
        let mut rest = path;
        let mut named = Vec::new();
        for segment in &self.segments {
            if let Segment::Rest = segment {
                return Some(Fit { route: self, named, rest });
            }
            let begin = rest.trim_start_matches('/');
            let (text, after) = begin.split_at(begin.find('/').unwrap_or(begin.len()));
            match segment {
                Segment::Exactly(expected) if expected == text => {}
                Segment::Any(name) if !text.is_empty() => named.push((name.clone(), text)),
                _ => return None,
            }
            rest = after;
        }
        rest.trim_start_matches('/').is_empty().then_some(Fit { route: self, named, rest: "" })
    }
}

impl Segment {
    fn new(text: &str) -> Self {
        let name = text.strip_prefix(':').filter(|name| !name.is_empty());
        let header = name.map(|name| format!("{MATCH}{}", name.replace('_', "-")));
        match header.and_then(|header| HeaderName::from_bytes(header.as_bytes()).ok()) {
            Some(header) => Self::Any(header),
            None => Self::Exactly(text.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn routes_of(programs: &[&[&str]]) -> Option<Routes> {
        let component = |routes: &&[&str]| SpinComponent {
            routes: routes.iter().map(|route| (*route).to_owned()).collect(),
            ..SpinComponent::default()
        };
        Routes::new(programs.iter().map(component).collect::<Vec<_>>().iter().map(Some))
    }

    /// What the program hears that is asked for this path, behind the program's number.
    fn told(routes: &Routes, url: &str) -> String {
        let request = Request::get(url).header("host", "shop:80").header("spin-path-info", "forged");
        let mut request = request.header("spin-path-match-user-id", "forged").body(()).unwrap();
        match routes.direct(&mut request, SocketAddr::from(([10, 0, 0, 9], 7))) {
            Ok(program) => {
                let header = |name: &str| request.headers().get(name).map_or("-", |value| value.to_str().unwrap());
                let [info, id] = ["spin-path-info", "spin-path-match-user-id"].map(header);
                format!("{program} {} [{info}] {id}", header("spin-matched-route"))
            }
            Err(response) => response.status().as_str().to_owned(),
        }
    }

    #[test]
    fn the_route_counts_that_says_most_of_a_path() {
        let programs = [
            &["/...", "/users/:user_id"][..],
            &["/users/...", "/a/b/..."],
            &["/users/admin", "/users/:user_id/cart/...", "/a/:x/c"],
            &["/"],
        ];
        let routes = routes_of(&programs).unwrap();
        for (path, expected) in [
            ("/", "3 / [] -"),
            ("/x", "0 /... [/x] -"),
            ("/x/y/?q=/users", "0 /... [/x/y/] -"),
            ("/usersx", "0 /... [/usersx] -"),
            ("/users", "1 /users/... [] -"),
            ("/users/", "1 /users/... [/] -"),
            ("/users/1", "0 /users/:user_id [] 1"),
            ("/users/1/", "0 /users/:user_id [] 1"),
            ("/users/1/edit", "1 /users/... [/1/edit] -"),
            ("/users/admin", "2 /users/admin [] -"),
            ("//users//admin", "2 /users/admin [] -"),
            ("/users/admin/x", "1 /users/... [/admin/x] -"),
            ("/users/1/cart", "2 /users/:user_id/cart/... [] 1"),
            ("/users/1/cart/items/3", "2 /users/:user_id/cart/... [/items/3] 1"),
            // The first segment by which they differ decides.
            ("/a/b/c", "1 /a/b/... [/c] -"),
            ("/a/z/c", "2 /a/:x/c [] -"),
            ("/.well-known/spin/health", "200"),
            ("/.well-known/spin/info", "404"),
        ] {
            assert_eq!(told(&routes, path), expected, "{path}");
        }
        let routes = routes_of(&[&["/only", "/all/*"]]).unwrap();
        let told = ["/", "/only", "/only/x", "/all/x"].map(|path| told(&routes, path));
        assert_eq!(told, ["404", "0 /only [] -", "404", "0 /all/* [/x] -"]);
        assert!(routes_of(&[&[]]).is_none(), "one program without routes is asked everything");
    }

    #[test]
    fn a_program_is_told_of_its_route_as_by_spin() {
        let routes = routes_of(&[&["/users/:userid/cart/..."]]).unwrap();
        let mut request = Request::get("/users/1/cart/items/3/edit?theme=pink");
        request = request.header("host", "example.com:8080").header("spin-client-addr", "forged");
        let mut request = request.body(()).unwrap();
        routes.direct(&mut request, SocketAddr::from(([127, 0, 0, 1], 53152))).ok().unwrap();
        for (name, expected) in [
            ("spin-full-url", "http://example.com:8080/users/1/cart/items/3/edit?theme=pink"),
            ("spin-path-info", "/items/3/edit"),
            ("spin-path-match-userid", "1"),
            ("spin-matched-route", "/users/:userid/cart/..."),
            ("spin-raw-component-route", "/users/:userid/cart/..."),
            ("spin-component-route", "/users/:userid/cart"),
            ("spin-base-path", "/"),
            ("spin-client-addr", "127.0.0.1:53152"),
        ] {
            let found: Vec<_> = request.headers().get_all(name).iter().collect();
            assert_eq!(found, [expected], "{name}");
        }
    }
}
