//! Quantities, versions and named formats.

use super::network::{Url, opaque, text};
use super::{Opaque, Row};
use crate::value::{Moment, Value};
use crate::{Error, failed, no_overload};
use base64::prelude::{BASE64_STANDARD, Engine};
use dhow_api::quantity::Quantity;
use dhow_api::validate;
use dhow_api::validate::without_trailing_dash;
use semver::Version;
use std::cmp::Ordering;

const COMPARED: &[&str] =
    &[".kubernetes.Quantity, kubernetes.Quantity -> bool", ".kubernetes.Semver, kubernetes.Semver -> bool"];

const SUMS: &[&str] = &[
    ".kubernetes.Quantity, kubernetes.Quantity -> kubernetes.Quantity",
    ".kubernetes.Quantity, int -> kubernetes.Quantity",
];

const FORMAT: &[&str] = &["-> kubernetes.NamedFormat"];

pub(super) const ROWS: &[Row] = &[
    ("quantity", &["string -> kubernetes.Quantity"], |args, _| {
        let quantity = Quantity::parse(text(args)?).map_err(|error| failed(error.to_string()))?;
        Ok(Value::opaque(Opaque::Quantity(quantity)))
    }),
    ("isQuantity", &["string -> bool"], |args, _| Ok(Value::Bool(Quantity::parse(text(args)?).is_ok()))),
    ("sign", &["kubernetes.Quantity -> int"], |args, _| {
        let quantity = quantity(args, 0)?;
        Ok(Value::Int(if quantity.is_zero() { 0 } else { 1 - 2 * i64::from(quantity.is_negative()) }))
    }),
    ("isInteger", &[".kubernetes.Quantity -> bool"], |args, _| Ok(Value::Bool(whole(&quantity(args, 0)?).is_some()))),
    ("asInteger", &[".kubernetes.Quantity -> int"], |args, _| {
        whole(&quantity(args, 0)?).map(Value::Int).ok_or_else(|| failed("cannot convert value to integer"))
    }),
    ("asApproximateFloat", &[".kubernetes.Quantity -> double"], |args, _| {
        Ok(Value::Double(quantity(args, 0)?.as_f64()))
    }),
    ("add", SUMS, |args, _| Ok(Value::opaque(Opaque::Quantity(quantity(args, 0)? + quantity(args, 1)?)))),
    ("sub", SUMS, |args, _| Ok(Value::opaque(Opaque::Quantity(quantity(args, 0)? - quantity(args, 1)?)))),
    ("isGreaterThan", COMPARED, |args, _| Ok(Value::Bool(compare(args)? == Ordering::Greater))),
    ("isLessThan", COMPARED, |args, _| Ok(Value::Bool(compare(args)? == Ordering::Less))),
    (
        "compareTo",
        &[".kubernetes.Quantity, kubernetes.Quantity -> int", ".kubernetes.Semver, kubernetes.Semver -> int"],
        |args, _| Ok(Value::Int(compare(args)? as i64)),
    ),
    ("semver", &["string -> kubernetes.Semver", "string, bool -> kubernetes.Semver"], |args, _| {
        Ok(Value::opaque(Opaque::Semver(version(args)?)))
    }),
    ("isSemver", &["string -> bool", "string, bool -> bool"], |args, _| {
        text(args)?;
        Ok(Value::Bool(version(args).is_ok()))
    }),
    ("major", &[".kubernetes.Semver -> int"], |args, _| part(args, |version| version.major)),
    ("minor", &[".kubernetes.Semver -> int"], |args, _| part(args, |version| version.minor)),
    ("patch", &[".kubernetes.Semver -> int"], |args, _| part(args, |version| version.patch)),
    ("validate", &[".kubernetes.NamedFormat, string -> optional_type(list(string))"], |args, _| {
        let (Some(Opaque::Format(format)), Value::String(text)) = (opaque(args, 0), &args[1]) else {
            return Err(no_overload());
        };
        let faults = (format.faults)(text);
        Ok(match faults.is_empty() {
            true => Value::Optional(None),
            false => Value::some(Value::list(faults.into_iter().map(Value::made).collect())),
        })
    }),
    ("format.named", &["string -> optional_type(kubernetes.NamedFormat)"], |args, _| {
        let name = text(args)?;
        let found = FORMATS.iter().find(|format| format.name == name);
        Ok(found.map_or(Value::Optional(None), |format| Value::some(Value::opaque(Opaque::Format(format)))))
    }),
    ("format.dns1123Label", FORMAT, |_, _| Ok(format(0))),
    ("format.dns1123Subdomain", FORMAT, |_, _| Ok(format(1))),
    ("format.dns1035Label", FORMAT, |_, _| Ok(format(2))),
    ("format.qualifiedName", FORMAT, |_, _| Ok(format(3))),
    ("format.dns1123LabelPrefix", FORMAT, |_, _| Ok(format(4))),
    ("format.dns1123SubdomainPrefix", FORMAT, |_, _| Ok(format(5))),
    ("format.dns1035LabelPrefix", FORMAT, |_, _| Ok(format(6))),
    ("format.labelValue", FORMAT, |_, _| Ok(format(7))),
    ("format.uri", FORMAT, |_, _| Ok(format(8))),
    ("format.uuid", FORMAT, |_, _| Ok(format(9))),
    ("format.byte", FORMAT, |_, _| Ok(format(10))),
    ("format.date", FORMAT, |_, _| Ok(format(11))),
    ("format.datetime", FORMAT, |_, _| Ok(format(12))),
];

fn quantity(args: &[Value<'_>], index: usize) -> Result<Quantity, Error> {
    match (opaque(args, index), args.get(index)) {
        (Some(Opaque::Quantity(quantity)), _) => Ok(*quantity),
        (_, Some(Value::Int(int))) => Quantity::parse(&int.to_string()).map_err(|error| failed(error.to_string())),
        _ => Err(no_overload()),
    }
}

fn whole(quantity: &Quantity) -> Option<i64> {
    i64::try_from(quantity.value()).ok().filter(|_| quantity.is_whole())
}

fn compare(args: &[Value<'_>]) -> Result<Ordering, Error> {
    match (opaque(args, 0), opaque(args, 1)) {
        (Some(Opaque::Quantity(left)), Some(Opaque::Quantity(right))) => Ok(left.cmp(right)),
        (Some(Opaque::Semver(left)), Some(Opaque::Semver(right))) => Ok(left.cmp_precedence(right)),
        _ => Err(no_overload()),
    }
}

fn part<'a>(args: &[Value<'a>], read: fn(&Version) -> u64) -> Result<Value<'a>, Error> {
    match opaque(args, 0) {
        Some(Opaque::Semver(version)) => Ok(Value::Int(i64::try_from(read(version)).unwrap_or(i64::MAX))),
        _ => Err(no_overload()),
    }
}

/// Reads `1.2.3`; with `true` also `v1.2` and `01.2.3`.
fn version(args: &[Value<'_>]) -> Result<Version, Error> {
    let text = text(args)?;
    let parse = |text: &str| Version::parse(text).map_err(|error| failed(error.to_string()));
    if !matches!(args.get(1), Some(Value::Bool(true))) {
        return parse(text);
    }
    let text = text.strip_prefix('v').unwrap_or(text);
    let mut parts: Vec<String> = text.splitn(3, '.').map(str::to_owned).collect();
    for part in &mut parts {
        let rest = part.trim_start_matches('0');
        if rest.len() < part.len() {
            *part = if rest.starts_with(|c: char| c.is_ascii_digit()) { rest.to_owned() } else { format!("0{rest}") };
        }
    }
    if parts.len() < 3 && parts.last().is_some_and(|last| last.contains(['+', '-'])) {
        return Err(failed("short version cannot contain PreRelease/Build meta data"));
    }
    parts.resize(3, "0".to_owned());
    parse(&parts.join("."))
}

/// A format that text can be checked against.
pub struct Format {
    /// As `format.named` calls it.
    pub(super) name: &'static str,
    /// How long Kubernetes takes its pattern for when it counts costs.
    pub(crate) pattern_size: u64,
    faults: fn(&str) -> Vec<String>,
}

impl std::fmt::Debug for Format {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

fn format<'a>(index: usize) -> Value<'a> {
    Value::opaque(Opaque::Format(&FORMATS[index]))
}

static FORMATS: [Format; 13] = [
    Format { name: "dns1123Label", pattern_size: 30, faults: validate::dns1123_label },
    Format { name: "dns1123Subdomain", pattern_size: 60, faults: validate::dns1123_subdomain },
    Format { name: "dns1035Label", pattern_size: 30, faults: dns1035_label },
    Format { name: "qualifiedName", pattern_size: 60, faults: validate::qualified_name },
    Format {
        name: "dns1123LabelPrefix",
        pattern_size: 30,
        faults: |text| validate::dns1123_label(&without_trailing_dash(text)),
    },
    Format {
        name: "dns1123SubdomainPrefix",
        pattern_size: 60,
        faults: |text| validate::dns1123_subdomain(&without_trailing_dash(text)),
    },
    Format { name: "dns1035LabelPrefix", pattern_size: 30, faults: |text| dns1035_label(&without_trailing_dash(text)) },
    Format { name: "labelValue", pattern_size: 40, faults: validate::label_value },
    Format {
        name: "uri",
        pattern_size: 1103,
        faults: |text| Url::parse(text).err().map(|why| format!("parse {text:?}: {why}")).into_iter().collect(),
    },
    Format { name: "uuid", pattern_size: 66, faults: |text| fault(is_uuid(text), "does not match the UUID format") },
    Format {
        name: "byte",
        pattern_size: 84,
        faults: |text| fault(!text.is_empty() && BASE64_STANDARD.decode(text).is_ok(), "invalid base64"),
    },
    Format {
        name: "date",
        pattern_size: 117,
        faults: |text| fault(text.len() == 10 && Moment::parse(text).is_some(), "invalid date"),
    },
    Format {
        name: "datetime",
        pattern_size: 117,
        faults: |text| fault(text.len() > 10 && Moment::parse(text).is_some(), "invalid datetime"),
    },
];

fn fault(fits: bool, otherwise: &str) -> Vec<String> {
    if fits { Vec::new() } else { vec![otherwise.to_owned()] }
}

fn dns1035_label(text: &str) -> Vec<String> {
    const FAULT: &str = "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an \
                         alphabetic character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', \
                         regex used for validation is '[a-z]([-a-z0-9]*[a-z0-9])?')";
    let mut faults = Vec::new();
    if text.len() > 63 {
        faults.push("must be no more than 63 characters".to_owned());
    }
    let inside = text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
    if !inside || !text.starts_with(|c: char| c.is_ascii_lowercase()) || text.ends_with('-') {
        faults.push(FAULT.to_owned());
    }
    faults
}

fn is_uuid(text: &str) -> bool {
    let digits = text.replace('-', "");
    digits.len() == 32
        && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
        && (text.len() == 32 || [8, 13, 18, 23].iter().all(|at| text.as_bytes().get(*at) == Some(&b'-')))
}
