//! Parses the ingress-nginx annotations, which configure features that Ingress has no fields for.

use crate::external_auth::AuthParts;
use crate::guards::{self, Closes};
use crate::host_wide::HostSettings;
use crate::pattern::{Extent, PatternError, Patterns};
use crate::policy::HeaderEdits;
use crate::template::{is_absolute, unknown_variable};
use crate::tls_annotations::{TlsAnnotations, Verifies};
use crate::{
    Affinity, Backend, BasicAuth, Canary, Cors, CorsDialect, Limits, ObjectName, Path, PathRewrite, Policy, Problem,
    Protocol, Redirect, Refusal,
};
use dhow_api::{Tree, meta};
use dhow_net_types::{Cidr, RETRIES_MAX, RetryRule};
use http::{HeaderName, HeaderValue, StatusCode, header};
use std::net::IpAddr;

pub(crate) const PREFIX: &str = "nginx.ingress.kubernetes.io/";
/// What ingress-nginx allows scripts of other sites if only `enable-cors` is given.
const CORS_METHODS: &str = "GET, PUT, POST, DELETE, PATCH, OPTIONS";
const CORS_HEADERS: &str =
    "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";
const CORS_SECONDS: u64 = 1_728_000;
/// The longest time that an annotation may ask for: a week.
const SECONDS_MAX: u64 = 604_800;
/// Variables in a rewrite or redirect. Each can repeat the request's path, and agents of earlier releases do not limit
/// the result, so admission refuses more.
const VARIABLES_MAX: usize = 64;

/// They say how nginx does its work. Here it is done without being told, so nobody misses them.
pub(crate) const NEEDLESS: &[&str] = &[
    "auth-cache-duration",
    "auth-cache-key",
    "auth-keepalive",
    "auth-keepalive-requests",
    "auth-keepalive-share-vars",
    "auth-keepalive-timeout",
    "client-body-buffer-size",
    "disable-proxy-intercept-errors",
    "enable-rewrite-log",
    "http2-push-preload",
    "load-balance",
    "preserve-trailing-slash",
    "proxy-buffer-size",
    "proxy-buffering",
    "proxy-buffers-number",
    "proxy-busy-buffers-size",
    "proxy-http-version",
    "proxy-max-temp-file-size",
    "proxy-request-buffering",
    "proxy-send-timeout",
    "proxy-ssl-server-name",
    "service-upstream",
    "websocket-services",
];

/// The annotations of one Ingress.
#[derive(Clone, Debug, Default)]
pub(crate) struct Annotations {
    pub(crate) policy: Policy,
    pub(crate) protocol: Protocol,
    pub(crate) tls: TlsAnnotations,
    pub(crate) affinity: Option<Affinity>,
    /// Without an upstream: each of its paths has its own.
    pub(crate) canary: Option<Canary<()>>,
    pub(crate) forces_https: bool,
    pub(crate) redirects_to_https: bool,
    pub(crate) closes: Closes,
    pub(crate) host_settings: HostSettings,
    /// The size of the annotations, which every route of the Ingress has a copy of.
    pub(crate) bytes: usize,
    has_patterns: bool,
}

/// What several annotations make together.
#[derive(Default)]
struct Parts {
    cors: Option<Cors>,
    is_cors: bool,
    auth_type: String,
    auth_secret: String,
    auth_is_map: bool,
    auth_realm: Option<String>,
    external_auth: AuthParts,
    limits: Limits,
    /// The location and the status of the temporary redirect, then those of the permanent one.
    redirects: [(Option<String>, Option<StatusCode>); 2],
    is_sticky: bool,
    cookie: Option<String>,
    cookie_path: Option<String>,
    cookie_more: String,
    is_canary: bool,
    canary_value: Option<String>,
    retry: Option<RetryRule>,
}

impl Annotations {
    pub(crate) fn read(tree: &Tree, problems: &mut Vec<Problem>) -> Self {
        let mut all = Self { redirects_to_https: true, ..Self::default() };
        let mut parts = Parts::default();
        let canary = Canary { backend: Backend::new((), 0), header: None, cookie: None, total: 100 };
        all.canary = Some(canary);
        let given = meta::annotations(tree).filter_map(|(key, value)| Some((key.strip_prefix(PREFIX)?, value.trim())));
        let client_check = meta::annotation(tree, &format!("{PREFIX}auth-tls-verify-client")).unwrap_or("").trim();
        let backend_check = meta::annotation(tree, &format!("{PREFIX}proxy-ssl-verify")).unwrap_or("").trim();
        let verifies = Verifies::read(client_check, backend_check);
        for (name, value) in given {
            let understood = all.take(&mut parts, name, value).or_else(|| parts.take(name, value));
            let understood = understood.or_else(|| all.tls.take(meta::namespace(tree), name, value));
            let understood = understood.or_else(|| all.host_settings.take(name, value));
            let closes = match understood {
                None => guards::closes(name, value, client_check),
                // Skipping an entry would admit the clients that it was meant for.
                Some(false) if name == "denylist-source-range" => Closes::Paths,
                Some(false) if std::mem::take(&mut parts.external_auth.is_invalid) => Closes::Paths,
                Some(false) => verifies.closes(name),
                Some(true) => Closes::Nothing,
            };
            all.closes = all.closes.max(closes);
            all.bytes += understood.map_or(0, |_| value.len());
            // Closed routes are reported first, because only some problems are shown.
            let at = if closes == Closes::Nothing { problems.len() } else { 0 };
            if let Some(problem) = problem((name, value), understood, closes) {
                problems.insert(at, problem);
            }
        }
        if let Some(name) = all.tls.missing().or(parts.external_auth.lacks_url().then_some("auth-url")) {
            all.closes = all.closes.max(Closes::Paths).max(verifies.closes(name));
            let words = format!("annotation `{PREFIX}{name}` is missing or invalid: all requests are denied");
            problems.insert(0, Problem::new("InvalidAnnotation", words));
        }
        all.policy.client_check = all.tls.client_check();
        if all.closes != Closes::Nothing {
            all.policy.refusal = Some(Refusal::Closed);
        }
        all.join(parts, tree, problems);
        all
    }

    /// Takes one in that stands for itself: `None` if it is none of these, else whether its value is understood.
    fn take(&mut self, parts: &mut Parts, name: &str, value: &str) -> Option<bool> {
        let policy = &mut self.policy;
        let canary = self.canary.as_mut()?;
        match name {
            "rewrite-target" if value.is_empty() => {}
            "rewrite-target" => policy.path = PathRewrite::Template(value.to_owned()),
            "satisfy" if matches!(value, "any" | "all") => policy.satisfies_any = value == "any",
            "satisfy" => return Some(false),
            "enable-access-log" => {
                let mut is_logged = true;
                let understood = truth(value, &mut is_logged);
                policy.skips_access_log = !is_logged;
                return understood;
            }
            "use-regex" => return truth(value, &mut self.has_patterns),
            "ssl-redirect" => return truth(value, &mut self.redirects_to_https),
            "force-ssl-redirect" => return truth(value, &mut self.forces_https),
            "proxy-body-size" => match bytes(value) {
                Some(0) => policy.body_max = None,
                Some(most) => policy.body_max = Some(most),
                None => return Some(false),
            },
            "proxy-read-timeout" => return millis(value, &mut policy.read_ms),
            "proxy-connect-timeout" => return millis(value, &mut policy.connect_ms),
            "backend-protocol" => {
                self.protocol = match value.to_ascii_uppercase().as_str() {
                    "HTTP" | "AUTO_HTTP" => Protocol::Http,
                    "HTTPS" | "GRPCS" => Protocol::Https,
                    "GRPC" | "HTTP2" => Protocol::Http2,
                    _ => return Some(false),
                };
            }
            "whitelist-source-range" | "allowlist-source-range" => return ranges(value, &mut policy.allow),
            "denylist-source-range" => return ranges(value, &mut policy.deny),
            "upstream-vhost" => match HeaderValue::from_bytes(value.as_bytes()) {
                Ok(host) => policy.host = Some(host),
                Err(_) => return Some(false),
            },
            "x-forwarded-prefix" => return edit(&mut policy.request, "x-forwarded-prefix", value),
            "permanent-redirect" | "temporal-redirect" => {
                parts.redirects[usize::from(name == "permanent-redirect")].0 =
                    (!value.is_empty()).then(|| value.to_owned());
            }
            "canary-weight" => return number(value, &mut canary.backend.weight),
            "canary-weight-total" => return number(value, &mut canary.total),
            "canary-by-cookie" => canary.cookie = Some(value.to_owned()),
            "canary-by-header" => match HeaderName::try_from(value) {
                Ok(name) => canary.header = Some((name, None)),
                Err(_) => return Some(false),
            },
            _ => return None,
        }
        Some(true)
    }

    /// Makes what needs several annotations.
    fn join(&mut self, parts: Parts, tree: &Tree, problems: &mut Vec<Problem>) {
        let Parts { cors, is_cors, redirects, .. } = &parts;
        self.has_patterns |= self.policy.path != PathRewrite::Keep;
        if *is_cors {
            self.policy.cors = Some(cors.clone().unwrap_or_else(default_cors));
        }
        let mut redirects = redirects.iter().zip([StatusCode::FOUND, StatusCode::MOVED_PERMANENTLY]);
        let redirect = redirects.find_map(|((to, code), default)| Some((to.clone()?, code.unwrap_or(default))));
        if let Some((location, status)) = redirect {
            self.policy.redirect = Some(Redirect {
                scheme: None,
                host: None,
                port: None,
                path: PathRewrite::Keep,
                location: Some(location),
                status,
            });
        }
        match parts.auth_type.as_str() {
            "" if parts.auth_secret.is_empty() => {}
            "" => {
                let words = format!("annotation `{PREFIX}auth-secret` has no effect without `auth-type: basic`");
                problems.push(Problem::new("InvalidAnnotation", words));
            }
            "basic" if !parts.auth_secret.is_empty() => {
                let secret = match parts.auth_secret.split_once('/') {
                    // A Secret of another namespace is not the Ingress' to use.
                    Some((namespace, name)) if namespace == meta::namespace(tree) => name,
                    Some(_) => "",
                    None => &parts.auth_secret,
                };
                if secret.is_empty() {
                    let words =
                        format!("Secret `{}` is in another namespace: all requests are denied", parts.auth_secret);
                    problems.push(Problem::new("InvalidAnnotation", words));
                }
                self.policy.auth = Some(BasicAuth {
                    secret: ObjectName::new(meta::namespace(tree), secret),
                    is_map: parts.auth_is_map,
                    realm: parts.auth_realm.unwrap_or_else(|| "Authentication Required".to_owned()),
                });
            }
            other => {
                // Rather nobody than everybody.
                let words = match other {
                    "basic" => format!("annotation `{PREFIX}auth-secret` is missing: all requests are denied"),
                    _ => format!("annotation `{PREFIX}auth-type`: only `basic` is supported: all requests are denied"),
                };
                problems.push(Problem::new("InvalidAnnotation", words));
                let secret = ObjectName::new(meta::namespace(tree), "");
                self.policy.auth = Some(BasicAuth { secret, is_map: false, realm: String::new() });
            }
        }
        self.policy.retry = parts.retry;
        self.policy.external_auth = parts.external_auth.finish();
        self.policy.limits = parts.limits.finish();
        self.host_settings.redirects_to_https = self.redirects_to_https;
        if parts.is_sticky {
            let path = parts.cookie_path.as_deref().unwrap_or("/");
            self.affinity = Some(Affinity {
                cookie: parts.cookie.unwrap_or_else(|| "INGRESSCOOKIE".to_owned()),
                attributes: format!("Path={path}{}; HttpOnly", parts.cookie_more),
            });
        }
        match &mut self.canary {
            Some(canary) if parts.is_canary => {
                canary.total = canary.total.max(1);
                if let Some((_, value)) = &mut canary.header {
                    *value = parts.canary_value;
                }
            }
            canary => *canary = None,
        }
        if self.canary.is_some() {
            self.host_settings = HostSettings::default();
        }
    }

    /// Drops everything of variable size. A guard is replaced with a refusal.
    pub(crate) fn reduce(&mut self) {
        self.policy = Policy { refusal: self.policy.is_guarded().then_some(Refusal::Closed), ..Policy::default() };
        self.affinity = None;
        self.host_settings = HostSettings::default();
        if let Some(canary) = &mut self.canary {
            (canary.header, canary.cookie) = (None, None);
        }
    }

    /// The path that an Ingress asks for.
    pub(crate) fn path(&self, kind: &str, text: &str, patterns: &mut Patterns) -> Result<Path, PatternError> {
        let is_pattern =
            self.has_patterns && text.contains(['(', ')', '[', ']', '{', '*', '+', '?', '|', '^', '$', '\\']);
        Ok(match kind {
            _ if is_pattern => Path::Pattern { text: text.to_owned(), pattern: patterns.read(text, Extent::Start)? },
            "Exact" => Path::Exact(text.to_owned()),
            _ => Path::prefix(text),
        })
    }

    /// A second path for a guarded one without special characters. ingress-nginx treats that as an expression too, so its
    /// guard covers other cases and longer names.
    pub(crate) fn wider_path(
        &self,
        path: &Path,
        text: &str,
        patterns: &mut Patterns,
    ) -> Option<Result<Path, PatternError>> {
        let is_plain = !matches!(path, Path::Pattern { .. }) && text.len() > 1;
        (self.has_patterns && is_plain && self.policy.is_guarded() && self.canary.is_none())
            .then(|| Ok(Path::Pattern { text: text.to_owned(), pattern: patterns.read_plain(text)? }))
    }
}

/// The problem with one annotation. `understood` is `None` if its name is not known.
fn problem((name, value): (&str, &str), understood: Option<bool>, closes: Closes) -> Option<Problem> {
    let subject = format!("annotation `{PREFIX}{name}`");
    let effect = match closes {
        Closes::Nothing if name.ends_with("list-source-range") => {
            "admits only the clients in its valid entries: all others are denied"
        }
        Closes::Nothing => "is ignored",
        Closes::Paths => "cannot be enforced: all requests to this Ingress are denied",
        Closes::Hosts => "cannot be enforced: all requests to this Ingress and its hosts are denied",
    };
    let is_template = matches!(name, "rewrite-target" | "permanent-redirect" | "temporal-redirect");
    let unknown = match name {
        // A path has only capture groups.
        "rewrite-target" if !is_absolute(value) => {
            value.split('$').skip(1).find(|after| after.starts_with(|c: char| c.is_ascii_alphabetic()))
        }
        _ => unknown_variable(value).filter(|_| is_template),
    };
    match understood {
        Some(true) if is_template && value.matches('$').count() > VARIABLES_MAX => {
            Some(Problem::refusal("InvalidAnnotation", format!("{subject} has more than {VARIABLES_MAX} variables")))
        }
        Some(true) => unknown.map(|variable| {
            Problem::new(
                "InvalidAnnotation",
                format!("{subject}: `${variable}` is not a supported variable and stays as written"),
            )
        }),
        Some(false) => Some(Problem::new("InvalidAnnotation", format!("{subject}: invalid value `{value}` {effect}"))),
        None if closes == Closes::Nothing && NEEDLESS.contains(&name) => None,
        None => Some(Problem::new("UnsupportedAnnotation", format!("{subject} is not supported and {effect}"))),
    }
}

impl Parts {
    fn take(&mut self, name: &str, value: &str) -> Option<bool> {
        if let Some(name) = name.strip_prefix("cors-") {
            return take_cors(self.cors.get_or_insert_with(default_cors), name, value);
        }
        if let Some(name) = name.strip_prefix("proxy-next-upstream") {
            return take_retry(self.retry.get_or_insert_with(default_retry), name, value);
        }
        if let Some(understood) = self.external_auth.take(name, value).or_else(|| self.limits.take(name, value)) {
            return Some(understood);
        }
        let token = |value: &str| value.bytes().all(|byte| byte.is_ascii_graphic() && !b";,\"=".contains(&byte));
        match name {
            "enable-cors" => return truth(value, &mut self.is_cors),
            "auth-type" => self.auth_type = value.to_ascii_lowercase(),
            "auth-secret" => self.auth_secret = value.to_owned(),
            "auth-secret-type" => match value {
                "auth-file" => self.auth_is_map = false,
                "auth-map" => self.auth_is_map = true,
                _ => return Some(false),
            },
            "auth-realm" => self.auth_realm = Some(value.replace(['"', '\\'], "")),
            "permanent-redirect-code" | "temporal-redirect-code" => {
                let code = value.parse().ok().and_then(|code: u16| StatusCode::from_u16(code).ok());
                let code = code.filter(StatusCode::is_redirection);
                self.redirects[usize::from(name == "permanent-redirect-code")].1 = code;
                return Some(code.is_some());
            }
            "affinity" => {
                self.is_sticky = value == "cookie";
                return Some(self.is_sticky);
            }
            "affinity-canary-behavior" => return Some(value == "sticky"),
            "affinity-mode" => return Some(matches!(value, "balanced" | "persistent")),
            "session-cookie-name" if token(value) && !value.is_empty() => self.cookie = Some(value.to_owned()),
            "session-cookie-path" if token(value) => self.cookie_path = Some(value.to_owned()),
            "session-cookie-domain" if token(value) => self.cookie_more.push_str(&format!("; Domain={value}")),
            "session-cookie-samesite" if token(value) => self.cookie_more.push_str(&format!("; SameSite={value}")),
            "session-cookie-secure" => {
                let mut is_secure = false;
                let understood = truth(value, &mut is_secure);
                self.cookie_more.push_str(if is_secure { "; Secure" } else { "" });
                return understood;
            }
            "session-cookie-max-age" | "session-cookie-expires" => match value.parse::<u32>() {
                Ok(_) if self.cookie_more.contains("Max-Age") => {}
                Ok(seconds) => self.cookie_more.push_str(&format!("; Max-Age={seconds}")),
                Err(_) => return Some(false),
            },
            "session-cookie-change-on-failure" => {}
            "session-cookie-conditional-samesite-none" => return None,
            name if name.starts_with("session-cookie-") => return Some(false),
            "canary" => return truth(value, &mut self.is_canary),
            "canary-by-header-value" => self.canary_value = Some(value.to_owned()),
            _ => return None,
        }
        Some(true)
    }
}

/// What ingress-nginx does unless it is told otherwise.
fn default_retry() -> RetryRule {
    RetryRule { after_break: true, after_silence: true, retries_max: 2, backoff_ms: 0, ..RetryRule::default() }
}

fn take_retry(retry: &mut RetryRule, name: &str, value: &str) -> Option<bool> {
    match name {
        "" => {
            let mut wanted = RetryRule { after_break: false, after_silence: false, ..retry.clone() };
            wanted.statuses.clear();
            for word in value.split_whitespace() {
                match (word, word.strip_prefix("http_").and_then(|status| status.parse().ok())) {
                    ("off", _) => {}
                    ("error" | "invalid_header", _) => wanted.after_break = true,
                    ("timeout", _) => wanted.after_silence = true,
                    (_, Some(status @ (403 | 404 | 429 | 500 | 502..=504))) => wanted.statuses.push(status..=status),
                    // Among them `non_idempotent`: what may have had its effect is not repeated.
                    _ => return Some(false),
                }
            }
            *retry = wanted;
        }
        "-tries" => match value.parse::<u32>() {
            Ok(0) => retry.retries_max = RETRIES_MAX,
            Ok(tries) => retry.retries_max = (tries - 1).min(RETRIES_MAX),
            Err(_) => return Some(false),
        },
        "-timeout" if value == "0" => retry.total_ms = None,
        "-timeout" => return millis(value, &mut retry.total_ms),
        _ => return None,
    }
    Some(true)
}

fn default_cors() -> Cors {
    Cors {
        origins: vec!["*".to_owned()],
        methods: CORS_METHODS.to_owned(),
        headers: CORS_HEADERS.to_owned(),
        expose: String::new(),
        credentials: true,
        max_age: CORS_SECONDS,
        dialect: CorsDialect::Nginx,
    }
}

fn take_cors(cors: &mut Cors, name: &str, value: &str) -> Option<bool> {
    let is_header = HeaderValue::from_bytes(value.as_bytes()).is_ok();
    match name {
        "allow-origin" if value.is_empty() => {}
        "allow-origin" => {
            // A star anywhere else, as in `https://*`, would let every site read responses with cookies.
            let is_valid = |origin: &&str| *origin == "*" || !origin.replacen("://*.", "", 1).contains('*');
            let given = value.split(',').map(str::trim).filter(|origin| !origin.is_empty());
            cors.origins = given.clone().filter(is_valid).map(str::to_owned).collect();
            return Some(cors.origins.len() == given.count());
        }
        "allow-methods" if is_header => cors.methods = value.to_owned(),
        "allow-headers" if is_header => cors.headers = value.to_owned(),
        "expose-headers" if is_header => cors.expose = value.to_owned(),
        "allow-credentials" => {
            cors.credentials = false;
            return truth(value, &mut cors.credentials);
        }
        "max-age" => return number(value, &mut cors.max_age),
        "allow-methods" | "allow-headers" | "expose-headers" => return Some(false),
        _ => return None,
    }
    Some(true)
}

pub(crate) fn truth(value: &str, into: &mut bool) -> Option<bool> {
    match value {
        "true" | "True" | "TRUE" | "t" | "T" | "1" => *into = true,
        "false" | "False" | "FALSE" | "f" | "F" | "0" => *into = false,
        _ => return Some(false),
    }
    Some(true)
}

pub(crate) fn number<T: std::str::FromStr>(value: &str, into: &mut T) -> Option<bool> {
    Some(value.parse().map(|parsed| *into = parsed).is_ok())
}

/// Seconds, as ingress-nginx has them; with a unit too.
fn millis(value: &str, into: &mut Option<u64>) -> Option<bool> {
    let (digits, unit) = match value.strip_suffix('m') {
        Some(digits) => (digits, 60),
        None => (value.strip_suffix('s').unwrap_or(value), 1),
    };
    let seconds = digits.parse::<u64>().ok().map(|seconds| seconds.saturating_mul(unit));
    *into = seconds.filter(|seconds| (1..=SECONDS_MAX).contains(seconds)).map(|seconds| seconds * 1000);
    Some(into.is_some())
}

/// A size as nginx has them: `8m`.
fn bytes(value: &str) -> Option<u64> {
    let digits = value.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit: u64 = match value[digits.len()..].to_ascii_lowercase().as_str() {
        "" => 1,
        "k" => 1 << 10,
        "m" => 1 << 20,
        "g" => 1 << 30,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(unit)
}

/// Addresses and ranges behind commas. A malformed one leaves none that lets everybody in.
pub(crate) fn ranges(value: &str, into: &mut Vec<Cidr>) -> Option<bool> {
    let parts = value.split(',').map(str::trim).filter(|part| !part.is_empty());
    let read = |part: &str| {
        let single = part.parse::<IpAddr>().ok().and_then(|ip| Cidr::new(ip, if ip.is_ipv4() { 32 } else { 128 }));
        single.or_else(|| part.parse().ok())
    };
    let found: Vec<Option<Cidr>> = parts.map(read).collect();
    into.extend(found.iter().flatten());
    if into.is_empty() && !found.is_empty() {
        // Nobody is meant by this address: it is for documents.
        into.extend("192.0.2.255/32".parse::<Cidr>());
    }
    Some(found.iter().all(Option::is_some))
}

fn edit(edits: &mut HeaderEdits, name: &'static str, value: &str) -> Option<bool> {
    let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) else { return Some(false) };
    if value.as_bytes() != b"" {
        edits.set.push((header::HeaderName::from_static(name), value));
    }
    Some(true)
}
