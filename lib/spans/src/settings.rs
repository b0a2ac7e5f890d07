//! The export endpoint and sampling ratio, from a flag and OpenTelemetry's environment variables.

use http::uri::{Authority, Scheme};
use http::{HeaderName, HeaderValue, Uri};
use percent_encoding::percent_decode_str;
use std::path::PathBuf;
use std::time::Duration;

/// How long spans are gathered before they are sent, unless there are enough before.
const GATHER: Duration = Duration::from_secs(5);
/// How long a collector may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// Variables after `OTEL_EXPORTER_OTLP_` that would change the export in other SDKs and have no effect here.
const IGNORED: [&str; 3] = ["TIMEOUT", "CLIENT_CERTIFICATE", "CLIENT_KEY"];

/// The names of the settings for one kind of telemetry.
struct Signal {
    /// Its part in the names of variables.
    name: &'static str,
    /// Its name in messages.
    items: &'static str,
    path: &'static str,
    flag: &'static str,
    endpoint: &'static str,
    protocol: &'static str,
    compression: &'static str,
    headers: &'static str,
}

const TRACES: Signal = Signal {
    name: "TRACES",
    items: "spans",
    path: "/v1/traces",
    flag: "--otlp-endpoint",
    endpoint: "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
    protocol: "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL",
    compression: "OTEL_EXPORTER_OTLP_TRACES_COMPRESSION",
    headers: "OTEL_EXPORTER_OTLP_TRACES_HEADERS",
};

const LOGS: Signal = Signal {
    name: "LOGS",
    items: "logs",
    path: "/v1/logs",
    flag: "--otlp-logs-endpoint",
    endpoint: "OTEL_EXPORTER_OTLP_LOGS_ENDPOINT",
    protocol: "OTEL_EXPORTER_OTLP_LOGS_PROTOCOL",
    compression: "OTEL_EXPORTER_OTLP_LOGS_COMPRESSION",
    headers: "OTEL_EXPORTER_OTLP_LOGS_HEADERS",
};

/// What an exporter has to know.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Where the collector is.
    pub endpoint: Endpoint,
    /// The certificates to trust instead of the system's CAs.
    pub ca_file: Option<PathBuf>,
    /// Further headers of each request to it: a key, maybe.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// The part of new traces that is kept, from 0 to 1.
    pub ratio: f64,
    /// What all spans say of the place that they are from.
    pub attributes: Vec<(String, String)>,
    /// Whether requests are compressed with gzip.
    pub gzip: bool,
    /// Descriptions of the settings that are not honoured.
    pub warnings: Vec<String>,
    /// How long spans are gathered.
    pub gather: Duration,
    /// How long the collector may take.
    pub answer_max: Duration,
}

/// The address of a collector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub(crate) is_secure: bool,
    pub(crate) authority: Authority,
    pub(crate) path: String,
}

/// A setting that makes no sense.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{name}` is `{value}`: expected {expected}")]
pub struct SettingsError {
    /// The flag or the variable.
    pub name: &'static str,
    /// What it says.
    pub value: String,
    /// What it can say.
    pub expected: &'static str,
}

impl Endpoint {
    fn parse(text: &str) -> Option<Self> {
        let uri: Uri = text.parse().ok()?;
        let is_secure = *uri.scheme()? == Scheme::HTTPS;
        if !is_secure && *uri.scheme()? != Scheme::HTTP {
            return None;
        }
        Some(Self { is_secure, authority: uri.authority()?.clone(), path: uri.path().trim_end_matches('/').to_owned() })
    }
}

impl std::fmt::Display for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let scheme = if self.is_secure { "https" } else { "http" };
        write!(f, "{scheme}://{}{}", self.authority, self.path)
    }
}

impl Settings {
    /// `flag` is the value of `--otlp-endpoint`, `variable` looks an environment variable up. `None`: nothing is to be sent.
    pub fn read(flag: Option<&str>, variable: impl Fn(&str) -> Option<String>) -> Result<Option<Self>, SettingsError> {
        let variable = trimmed(variable);
        let Some(settings) = Self::read_signal(&TRACES, flag, &variable)? else { return Ok(None) };
        Ok(Some(Self { ratio: ratio(variable)?, ..settings }))
    }

    /// Reads the settings for logs; `flag` is the value of `--otlp-logs-endpoint`. Logs can be sensitive, so the general
    /// endpoint variable enables their export only together with `OTEL_LOGS_EXPORTER=otlp`.
    pub fn read_for_logs(
        flag: Option<&str>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, SettingsError> {
        const EXPORTER: &str = "OTEL_LOGS_EXPORTER";
        let variable = trimmed(variable);
        let is_wanted = variable(EXPORTER).is_some_and(|names| names.split(',').any(|name| name.trim() == "otlp"));
        if flag.is_none() && variable(LOGS.endpoint).is_none() && !is_wanted {
            return Ok(None);
        }
        let settings = Self::read_signal(&LOGS, flag, &variable)?;
        if settings.is_none() && is_wanted && variable("OTEL_SDK_DISABLED").is_none() {
            tracing::warn!("`{EXPORTER}` is `otlp`, but no endpoint is set: logs are not exported");
        }
        Ok(settings)
    }

    fn read_signal(
        signal: &Signal,
        flag: Option<&str>,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, SettingsError> {
        let Signal { name: own, items, .. } = signal;
        let is_off = variable("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true"))
            || variable(&format!("OTEL_{own}_EXPORTER")).is_some_and(|value| value == "none");
        // Of these the base of the address is given; only the variable for one signal has the whole.
        const BASE: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
        let whole = variable(signal.endpoint).map(|text| (signal.endpoint, text));
        let given = match flag {
            Some(text) => Some((signal.flag, text.to_owned())),
            None if is_off => None,
            None => whole.or_else(|| variable(BASE).map(|text| (BASE, text))),
        };
        let Some((name, text)) = given else { return Ok(None) };
        const URL: &str = "an address such as `http://127.0.0.1:4318`";
        // What stands before the host is a secret, and the address is told.
        if let Some((_, rest)) = text.rsplit_once('@') {
            let expected = "an address without a password; put credentials in `OTEL_EXPORTER_OTLP_HEADERS`";
            return Err(SettingsError { name, value: format!("…@{rest}"), expected });
        }
        let mut endpoint = Endpoint::parse(&text).ok_or(SettingsError { name, value: text, expected: URL })?;
        if name != signal.endpoint {
            endpoint.path.push_str(signal.path);
        }
        let both = |name| [format!("OTEL_EXPORTER_OTLP_{name}"), format!("OTEL_EXPORTER_OTLP_{own}_{name}")];
        let ignored = ["OTEL_SERVICE_NAME".to_owned()].into_iter().chain(IGNORED.into_iter().flat_map(both));
        let ignored = ignored.filter(|name| variable(name).is_some());
        let mut warnings: Vec<String> = ignored.map(|name| format!("`{name}` is ignored")).collect();
        // The variable for one signal takes precedence over the general one.
        let either = |names: [&'static str; 2]| names.into_iter().find_map(|name| Some((name, variable(name)?)));
        match either([signal.protocol, "OTEL_EXPORTER_OTLP_PROTOCOL"]) {
            Some((name, value)) if value == "grpc" => {
                let expected = "`http/json`, which collectors accept on port 4318";
                return Err(SettingsError { name, value, expected });
            }
            Some((name, value)) if value != "http/json" => {
                warnings.push(format!("`{name}` is `{value}`, but {items} are sent as `http/json`"));
            }
            _ => {}
        }
        let compression = either([signal.compression, "OTEL_EXPORTER_OTLP_COMPRESSION"]);
        if let Some((name, value)) = compression.as_ref().filter(|(_, value)| value != "gzip" && value != "none") {
            warnings.push(format!("`{name}` is `{value}`, but only `gzip` is supported: {items} are not compressed"));
        }
        let (name, value) = either([signal.headers, "OTEL_EXPORTER_OTLP_HEADERS"]).unwrap_or_default();
        let header = |(name, value): (String, String)| Some((name.parse().ok()?, value.parse().ok()?));
        let headers = pairs(&value).and_then(|pairs| pairs.into_iter().map(header).collect::<Option<_>>());
        // A key may stand in it.
        let hidden = || SettingsError { name, value: "…".to_owned(), expected: "`name=value,name=value`" };
        const ATTRIBUTES: &str = "OTEL_RESOURCE_ATTRIBUTES";
        let value = variable(ATTRIBUTES).unwrap_or_default();
        let attributes = pairs(&value);
        if attributes.iter().flatten().any(|(name, _)| name == "service.name") {
            warnings.push(format!("`service.name` in `{ATTRIBUTES}` is ignored: each workload is a service"));
        }
        let malformed = || SettingsError { name: ATTRIBUTES, value, expected: "`name=value,name=value`" };
        Ok(Some(Self {
            endpoint,
            ca_file: both("CERTIFICATE").iter().rev().find_map(|name| variable(name)).map(PathBuf::from),
            headers: headers.ok_or_else(hidden)?,
            ratio: 1.0,
            attributes: attributes.ok_or_else(malformed)?,
            gzip: compression.is_some_and(|(_, value)| value == "gzip"),
            warnings,
            gather: GATHER,
            answer_max: ANSWER_MAX,
        }))
    }
}

/// Treats a variable that is blank as one that is not set.
fn trimmed(variable: impl Fn(&str) -> Option<String>) -> impl Fn(&str) -> Option<String> {
    move |name| variable(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
}

fn ratio(variable: impl Fn(&str) -> Option<String>) -> Result<f64, SettingsError> {
    const SAMPLER: &str = "OTEL_TRACES_SAMPLER";
    const ARGUMENT: &str = "OTEL_TRACES_SAMPLER_ARG";
    let sampler = variable(SAMPLER);
    match sampler.as_deref().map(|name| name.strip_prefix("parentbased_").unwrap_or(name)) {
        Some("always_on") => return Ok(1.0),
        Some("always_off") => return Ok(0.0),
        None | Some("traceidratio") => {}
        Some(_) => {
            let expected = "`parentbased_traceidratio`, `parentbased_always_on` or `parentbased_always_off`";
            return Err(SettingsError { name: SAMPLER, value: sampler.unwrap_or_default(), expected });
        }
    }
    let Some(value) = variable(ARGUMENT) else { return Ok(1.0) };
    let ratio = value.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
    ratio.ok_or(SettingsError { name: ARGUMENT, value, expected: "a number from 0 to 1" })
}

/// `name=value,name=value`, percent-encoded.
fn pairs(text: &str) -> Option<Vec<(String, String)>> {
    let decoded = |text: &str| percent_decode_str(text.trim()).decode_utf8().ok().map(|text| text.into_owned());
    let pair = |pair: &str| {
        let (name, value) = pair.split_once('=')?;
        Some((decoded(name)?, decoded(value)?))
    };
    text.split(',').filter(|part| !part.trim().is_empty()).map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lookup(variables: &[(&str, &str)]) -> impl Fn(&str) -> Option<String> {
        |name| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
    }

    fn read(flag: Option<&str>, variables: &[(&str, &str)]) -> Result<Option<Settings>, SettingsError> {
        Settings::read(flag, lookup(variables))
    }

    #[test]
    fn logs_are_exported_only_on_request() {
        const BASE: (&str, &str) = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://a");
        const OWN: (&str, &str) = ("OTEL_EXPORTER_OTLP_LOGS_ENDPOINT", "http://c/x");
        for (flag, variables, expected) in [
            (None, &[BASE][..], None),
            (None, &[BASE, ("OTEL_LOGS_EXPORTER", "otlp")], Some("http://a/v1/logs")),
            (None, &[BASE, OWN], Some("http://c/x")),
            (None, &[OWN, ("OTEL_LOGS_EXPORTER", "none")], None),
            (Some("http://b"), &[OWN, ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "grpc")], Some("http://b/v1/logs")),
        ] {
            let read = Settings::read_for_logs(flag, lookup(variables)).unwrap();
            assert_eq!(read.map(|settings| settings.endpoint.to_string()).as_deref(), expected, "{variables:?}");
        }
    }

    #[test]
    fn the_flag_and_the_variables_say_where_spans_go() {
        const BASE: (&str, &str) = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://a:4318/");
        for (flag, variables, expected) in [
            (None, &[][..], None),
            (None, &[("OTEL_TRACES_SAMPLER_ARG", "0.5")], None),
            (None, &[BASE], Some(("http://a:4318/v1/traces", 1.0))),
            (Some("https://b"), &[BASE], Some(("https://b/v1/traces", 1.0))),
            (None, &[BASE, ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://c/x")], Some(("http://c/x", 1.0))),
            (None, &[BASE, ("OTEL_SDK_DISABLED", "true")], None),
            (None, &[BASE, ("OTEL_TRACES_EXPORTER", "none")], None),
            (None, &[BASE, ("OTEL_TRACES_SAMPLER_ARG", "0.25")], Some(("http://a:4318/v1/traces", 0.25))),
            (None, &[BASE, ("OTEL_TRACES_SAMPLER", "always_off")], Some(("http://a:4318/v1/traces", 0.0))),
        ] {
            let read = read(flag, variables).unwrap();
            let shown = read.map(|settings| (settings.endpoint.to_string(), settings.ratio));
            assert_eq!(shown, expected.map(|(endpoint, ratio)| (endpoint.to_owned(), ratio)), "{flag:?} {variables:?}");
        }
        let more = [BASE, ("OTEL_EXPORTER_OTLP_HEADERS", "x-key=a%20b,y=1"), ("OTEL_RESOURCE_ATTRIBUTES", "env=test")];
        let settings = read(None, &more).unwrap().unwrap();
        assert_eq!((settings.headers[0].0.as_str(), settings.headers[0].1.as_bytes()), ("x-key", &b"a b"[..]));
        assert_eq!(settings.attributes, [("env".to_owned(), "test".to_owned())]);
    }

    #[test]
    fn a_variable_without_effect_gives_a_warning() {
        for (name, value, warns) in [
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/json", false),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf", true),
            ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "http/protobuf", true),
            ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip", false),
            ("OTEL_EXPORTER_OTLP_COMPRESSION", "zstd", true),
            ("OTEL_SERVICE_NAME", "a", true),
            ("OTEL_RESOURCE_ATTRIBUTES", "service.name=a", true),
        ] {
            let warnings = read(Some("http://a"), &[(name, value)]).unwrap().unwrap().warnings;
            assert_eq!(warnings.iter().any(|warning| warning.contains(name)), warns, "{name}={value}");
        }
    }

    #[test]
    fn what_makes_no_sense_is_refused_by_name() {
        for (flag, variables, name) in [
            (Some("127.0.0.1:4318"), &[][..], "--otlp-endpoint"),
            (None, &[("OTEL_EXPORTER_OTLP_ENDPOINT", "ftp://a")], "OTEL_EXPORTER_OTLP_ENDPOINT"),
            (Some("http://a"), &[("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")], "OTEL_EXPORTER_OTLP_PROTOCOL"),
            (Some("http://a"), &[("OTEL_EXPORTER_OTLP_HEADERS", "key")], "OTEL_EXPORTER_OTLP_HEADERS"),
            (Some("http://a"), &[("OTEL_RESOURCE_ATTRIBUTES", "a")], "OTEL_RESOURCE_ATTRIBUTES"),
            (Some("http://a"), &[("OTEL_TRACES_SAMPLER", "jaeger_remote")], "OTEL_TRACES_SAMPLER"),
            (Some("http://a"), &[("OTEL_TRACES_SAMPLER_ARG", "2")], "OTEL_TRACES_SAMPLER_ARG"),
        ] {
            assert_eq!(read(flag, variables).unwrap_err().name, name);
        }
        let error = read(Some("https://me:word@collector"), &[]).unwrap_err().to_string();
        assert!(error.contains("…@collector") && !error.contains("word@"), "{error}");
    }
}
