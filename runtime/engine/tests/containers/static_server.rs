//! The built-in static file server.

use std::io::Read;
use std::os::unix::fs::symlink;
use std::path::Path;

use bytes::Bytes;
use dhow_engine::Container;
use dhow_runtime_contract::ContainerSpec;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use tempfile::TempDir;

use crate::rig::{Net, output, rig, start, with_data};

/// A site in `www/` of a volume, with a secret beside it.
struct Site {
    dir: TempDir,
    net: Net,
    container: Container,
}

impl Site {
    async fn start(env: &[(&str, &str)]) -> Self {
        let (dir, net) = (tempfile::tempdir().unwrap(), Net::new());
        for (path, text) in [
            ("secret", "secret"),
            ("www/index.html", "home"),
            ("www/docs/index.html", "docs"),
            ("www/a b.txt", "0123456789"),
            ("www/app.js", &"let a;\n".repeat(50_000)),
            ("www/app.css", "plain"),
            ("www/app.css.br", "brotli"),
            ("www/.env", "hidden"),
            ("www/.well-known/id.txt", "known"),
        ] {
            write(&dir.path().join(path), text);
        }
        symlink("../secret", dir.path().join("www/out.txt")).unwrap();
        symlink(dir.path().join("secret"), dir.path().join("www/absolute.txt")).unwrap();
        symlink("docs/index.html", dir.path().join("www/in.html")).unwrap();
        let env =
            [("STATIC_ROOT", "/data/www")].iter().chain(env).map(|(name, value)| ((*name).into(), (*value).into()));
        let spec = ContainerSpec { env: env.collect(), ..with_data(dir.path(), true, &[]) };
        let container = start(&rig().load_bytes(&dhow_toolbox::static_server::wasm()).await.unwrap(), spec, net.pod(2));
        container.running().await.unwrap();
        Self { dir, net, container }
    }

    /// Sends a request such as `GET /|range: bytes=0-1`.
    async fn send(&self, text: &str) -> Response<Bytes> {
        let mut parts = text.split('|');
        let (method, path) = parts.next().unwrap().split_once(' ').unwrap();
        let request = Request::builder().method(method).uri(path).header("host", "test");
        let headers = parts.map(|header| header.split_once(": ").unwrap());
        let request = headers.fold(request, |request, (name, value)| request.header(name, value));
        let (mut sender, _driver) = self.net.connect("10.64.0.2:8080").await;
        let (head, body) = sender.send_request(request.body(Full::default()).unwrap()).await.unwrap().into_parts();
        Response::from_parts(head, body.collect().await.unwrap().to_bytes())
    }

    /// Compares responses with texts such as `200 body|name: value`.
    async fn check(&self, cases: &[(&str, &str)]) {
        for (request, expected) in cases {
            let response = self.send(request).await;
            let mut found = format!("{} {}", response.status().as_u16(), String::from_utf8_lossy(response.body()));
            for (name, _) in expected.split('|').skip(1).map(|header| header.split_once(": ").unwrap()) {
                found +=
                    &format!("|{name}: {}", response.headers().get(name).map_or("", |value| value.to_str().unwrap()));
            }
            assert_eq!(found, *expected, "{request}: {}", output(&self.container));
        }
    }

    async fn tag(&self, request: &str) -> String {
        self.send(request).await.headers()["etag"].to_str().unwrap().to_owned()
    }
}

fn write(path: &Path, text: &str) {
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, text).unwrap();
}

#[tokio::test]
async fn paths_lead_to_files_of_the_site_and_nowhere_else() {
    let site = Site::start(&[]).await;
    site.check(&[
        ("GET /", "200 home|content-type: text/html; charset=utf-8|cache-control: no-cache"),
        ("GET /docs/", "200 docs"),
        ("GET //docs?a=1", "301 Moved Permanently|location: ./docs/?a=1"),
        ("GET /a%20b.txt?v=2", "200 0123456789|content-type: text/plain; charset=utf-8"),
        ("HEAD /a%20b.txt", "200 |content-length: 10"),
        ("POST /", "405 Method Not Allowed|allow: GET, HEAD"),
        ("GET /users/7", "200 home"),
        ("GET /users/a.b|accept: text/html", "200 home"),
        ("GET /missing.js", "404 Not Found"),
        ("GET /.env", "404 Not Found"),
        ("GET /%2eenv", "404 Not Found"),
        ("GET /.well-known/id.txt", "200 known"),
        ("GET /in.html", "200 docs"),
        ("GET /out.txt", "404 Not Found"),
        ("GET /absolute.txt", "404 Not Found"),
        ("GET /../secret", "400 Bad Request"),
        ("GET /docs/%2e%2e%2f%2e%2e%2fsecret", "400 Bad Request"),
        ("GET /%00", "400 Bad Request"),
        ("GET /%f", "400 Bad Request"),
    ])
    .await;
    write(&site.dir.path().join("www/404.html"), "gone");
    site.check(&[("GET /users/7|range: bytes=0-1", "404 gone|etag: ")]).await;
    assert_eq!(output(&site.container), "");
}

#[tokio::test]
async fn tags_ranges_and_encodings_select_what_is_sent() {
    let site = Site::start(&[]).await;
    let tag = site.tag("GET /a%20b.txt").await;
    let unchanged = format!("GET /a%20b.txt|if-none-match: \"x\", W/{tag}");
    site.check(&[
        (&unchanged, &format!("304 |etag: {tag}")),
        ("GET /a%20b.txt|range: bytes=2-4", "206 234|content-range: bytes 2-4/10"),
        ("GET /a%20b.txt|range: bytes=-3", "206 789"),
        ("GET /a%20b.txt|range: bytes=8-18446744073709551615", "206 89"),
        ("GET /a%20b.txt|range: bytes=10-", "416 Range Not Satisfiable|content-range: bytes */10"),
        ("GET /a%20b.txt|range: bytes=0-1,3-4", "200 0123456789"),
        (&format!("GET /a%20b.txt|range: bytes=9-|if-range: {tag}"), "206 9"),
        ("GET /a%20b.txt|range: bytes=9-|if-range: \"old\"", "200 0123456789"),
        (
            "GET /app.css|accept-encoding: gzip, br",
            "200 brotli|content-encoding: br|content-type: text/css; charset=utf-8",
        ),
        ("GET /app.css|accept-encoding: gzip, br;q=0", "200 plain|content-encoding: |vary: accept-encoding"),
        ("GET /app.js|accept-encoding: gzip|range: bytes=0-2", "206 let|content-encoding: "),
    ])
    .await;
    write(&site.dir.path().join("www/a b.txt"), "9876543210");
    site.check(&[(&unchanged, "200 9876543210")]).await;
    let (compressed, mut text) = (site.send("GET /app.js|accept-encoding: gzip").await, String::new());
    flate2::read::GzDecoder::new(&compressed.body()[..]).read_to_string(&mut text).unwrap();
    assert!(text == "let a;\n".repeat(50_000) && site.send("GET /app.js").await.body() == text.as_bytes());
    assert_eq!(compressed.headers()["content-encoding"], "gzip");
    assert_ne!(compressed.headers()["etag"], site.tag("HEAD /app.js").await);
}

#[tokio::test]
async fn the_environment_configures_the_server() {
    const FAILED: &str = "500 Internal Server Error";
    for (setting, request, expected) in [
        (("STATIC_FALLBACK", "none"), "GET /users/7", "404 Not Found"),
        (("STATIC_FALLBACK", "/docs/index.html"), "GET /users/7", "200 docs"),
        (("STATIC_FALLBACK", "missing.html"), "GET /users/7", FAILED),
        (("STATIC_DOTFILES", "true"), "GET /.env", "200 hidden"),
        (("STATIC_DOTFILES", "yes"), "GET /.env", FAILED),
        (("STATIC_CACHE_CONTROL", "max-age=60"), "GET /app.css", "200 plain|cache-control: max-age=60"),
        (("STATIC_CACHE_CONTROL", "max-age=60"), "GET /", "200 home|cache-control: no-cache"),
        (("STATIC_ROOT", "/data"), "GET /www/", "200 home"),
        (("STATIC_ROOT", "/nowhere"), "GET /", FAILED),
    ] {
        let site = Site::start(&[setting]).await;
        site.check(&[(request, expected)]).await;
        assert_eq!(output(&site.container).contains(setting.0), expected == FAILED, "{setting:?}");
    }
}
