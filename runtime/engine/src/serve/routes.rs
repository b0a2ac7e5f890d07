//! Routes requests by path to the programs of a container, as Spin does for the components of an application.
//!
//! A route is a path in which `:name` matches any one segment and a trailing `/...` matches the rest. The most specific
//! matching route wins, comparing segments from left to right.

use std::net::SocketAddr;

use http::{HeaderName, HeaderValue, Request, StatusCode, header};

/// Where Spin itself answers: whether the application is there. Probes are often set up to ask it.
const HEALTH: &str = "/.well-known/spin/health";
/// What no program is ever asked.
const RESERVED: &str = "/.well-known/spin/";
/// The end of a route that goes on for whatever follows. Spin takes `/*` for the same.
const REST: &str = "/...";
/// What begins the name of each header that tells what a segment stands for.
const MATCH: &str = "spin-path-match-";

/// The routes of all programs, the one first that says most.
pub(super) struct Routes(Vec<Route>);

struct Route {
    /// As it is written, and without its open end.
    text: HeaderValue,
    exact: HeaderValue,
    segments: Vec<Segment>,
    /// The number of the program that it leads to.
    program: usize,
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
    /// Of programs by their number; `None` if there are no routes, so that the only program is asked everything.
    pub(super) fn new<'a>(programs: impl Iterator<Item = &'a Vec<String>>) -> Option<Self> {
        let of_program =
            |(program, routes): (usize, &'a Vec<String>)| routes.iter().map(move |text| Route::new(text, program));
        let mut routes: Vec<_> = programs.enumerate().flat_map(of_program).collect();
        routes.sort_by(|one, other| one.ranks().cmp(other.ranks()));
        (!routes.is_empty()).then_some(Self(routes))
    }

    /// The number of the program that is to answer, which is told of its route by headers; or what its client hears instead.
    pub(super) fn direct<B>(
        &self,
        request: &mut Request<B>,
        client: SocketAddr,
    ) -> Result<usize, (StatusCode, &'static str)> {
        let path = request.uri().path();
        let nowhere = (StatusCode::NOT_FOUND, "no route of the application matches the path\n");
        if path.starts_with(RESERVED) {
            return Err(if path == HEALTH { (StatusCode::OK, "OK") } else { nowhere });
        }
        let Fit { route, named, rest } = self.0.iter().find_map(|route| route.fit(path)).ok_or(nowhere)?;
        let program = route.program;
        let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
        let host = request.uri().authority().map(|authority| authority.as_str()).or(host).unwrap_or_default();
        let scheme = super::scheme::of(request);
        let url = format!("{scheme}://{host}{}", request.uri().path_and_query().map_or(path, |path| path.as_str()));
        let value = |text: String| HeaderValue::try_from(text).unwrap_or(HeaderValue::from_static(""));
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

impl Route {
    fn new(text: &str, program: usize) -> Self {
        let (exact, rest) = match text.strip_suffix(REST).or_else(|| text.strip_suffix("/*")) {
            Some(exact) => (exact, Some(Segment::Rest)),
            None => (text, None),
        };
        let segments = exact.split('/').filter(|segment| !segment.is_empty()).map(Segment::new);
        let value = |text: &str| HeaderValue::from_bytes(text.as_bytes()).unwrap_or(HeaderValue::from_static(""));
        Self { text: value(text), exact: value(exact), segments: segments.chain(rest).collect(), program }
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
        let (mut rest, mut named) = (path, Vec::new());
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
            Err((status, _)) => status.as_str().to_owned(),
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
        let programs = programs.map(|routes| routes.iter().map(|route| (*route).to_owned()).collect::<Vec<_>>());
        let routes = Routes::new(programs.iter()).unwrap();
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
        let routes = Routes::new([vec!["/only".to_owned(), "/all/*".to_owned()]].iter()).unwrap();
        let told = ["/", "/only", "/only/x", "/all/x"].map(|path| told(&routes, path));
        assert_eq!(told, ["404", "0 /only [] -", "404", "0 /all/* [/x] -"]);
        assert!(Routes::new([Vec::new()].iter()).is_none(), "one program without routes is asked everything");
    }

    #[test]
    fn a_program_is_told_of_its_route_as_by_spin() {
        let routes = Routes::new([vec!["/users/:userid/cart/...".to_owned()]].iter()).unwrap();
        let mut request = Request::get("/users/1/cart/items/3/edit?theme=pink");
        request = request.header("host", "example.com:8080").header("spin-client-addr", "forged");
        let mut request = request.body(()).unwrap();
        routes.direct(&mut request, SocketAddr::from(([127, 0, 0, 1], 53152))).unwrap();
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
