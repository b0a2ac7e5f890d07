//! The string formats that a schema can require. Unknown formats are ignored.

use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use super::ValueType;
use crate::decode::base64_bytes;
use crate::validate;
use dhow_types::duration_ns;

type Check = fn(&str) -> bool;

/// By their names without dashes.
const FORMATS: &[(&str, Check)] = &[
    ("bsonobjectid", |text| is_hex(text, 24)),
    ("byte", |text| base64_bytes(text).is_ok()),
    ("cidr", |text| text.parse::<IpNet>().is_ok()),
    ("creditcard", |text| (13..=19).contains(&digits(text).len()) && is_luhn(&digits(text))),
    ("date", is_date),
    ("datetime", is_date_time),
    ("duration", is_duration),
    ("email", is_email),
    ("hexcolor", |text| {
        let text = text.strip_prefix('#').unwrap_or(text);
        is_hex(text, 3) || is_hex(text, 6)
    }),
    ("hostname", is_hostname),
    ("ipv4", |text| text.parse::<Ipv4Addr>().is_ok()),
    ("ipv6", |text| text.parse::<Ipv6Addr>().is_ok()),
    ("isbn", |text| is_isbn10(text) || is_isbn13(text)),
    ("isbn10", is_isbn10),
    ("isbn13", is_isbn13),
    ("k8slongname", |text| validate::dns1123_subdomain(text).is_empty()),
    ("k8sshortname", |text| validate::dns1123_label(text).is_empty()),
    ("mac", is_mac),
    ("password", |_| true),
    ("rgbcolor", is_rgb_color),
    ("ssn", |text| {
        let parts: Vec<&str> = text.split(['-', ' ']).collect();
        let lens: Vec<usize> = parts.iter().map(|part| part.len()).collect();
        digits(text).len() == 9 && (lens == [9] || lens == [3, 2, 4])
    }),
    ("uri", is_uri),
    ("uuid", |text| is_uuid(text, None)),
    ("uuid3", |text| is_uuid(text, Some(b'3'))),
    ("uuid4", |text| is_uuid(text, Some(b'4'))),
    ("uuid5", |text| is_uuid(text, Some(b'5'))),
];

fn find(format: &str) -> Option<Check> {
    let name = format.replace('-', "");
    FORMATS.iter().find(|(known, _)| *known == name).map(|(_, check)| *check)
}

/// Whether a format means something for values of a type.
pub(crate) fn is_known(ty: Option<ValueType>, format: &str) -> bool {
    match ty {
        None | Some(ValueType::String) => find(format).is_some(),
        Some(ValueType::Integer) => matches!(format, "int32" | "int64"),
        Some(ValueType::Number) => matches!(format, "float" | "double"),
        Some(ValueType::Object | ValueType::Array | ValueType::Boolean) => false,
    }
}

/// Whether a text is of a format; unknown formats fit all texts.
pub(super) fn is_match(format: &str, text: &str) -> bool {
    find(format).is_none_or(|check| check(text))
}

fn is_hex(text: &str, len: usize) -> bool {
    text.len() == len && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn digits(text: &str) -> String {
    text.chars().filter(char::is_ascii_digit).collect()
}

/// The checksum of card numbers.
fn is_luhn(digits: &str) -> bool {
    let sum: u32 = digits
        .bytes()
        .rev()
        .enumerate()
        .map(|(at, digit)| match u32::from(digit - b'0') {
            digit if at % 2 == 0 => digit,
            digit if digit > 4 => digit * 2 - 9,
            digit => digit * 2,
        })
        .sum();
    sum.is_multiple_of(10)
}

fn is_date(text: &str) -> bool {
    text.len() == 10 && dhow_types::Time::parse(&format!("{text}T00:00:00Z")).is_ok()
}

fn is_date_time(text: &str) -> bool {
    let lower = text.to_ascii_lowercase();
    let Some((date, time)) = lower.split_once('t') else { return false };
    let Some((clock, mut rest)) = time.split_at_checked(8) else { return false };
    let clock = clock.as_bytes();
    let number = |at: usize| clock[at].is_ascii_digit() && clock[at + 1].is_ascii_digit();
    let is_clock = number(0) && number(3) && number(6) && clock[2] == b':' && clock[5] == b':';
    if !is_date(date) || !is_clock || clock[..2] > b"23"[..] || clock[3..5] > b"59"[..] || clock[6..8] > b"59"[..] {
        return false;
    }
    if let Some(fraction) = rest.strip_prefix('.') {
        rest = fraction.trim_start_matches(|c: char| c.is_ascii_digit());
        if rest.len() == fraction.len() {
            return false;
        }
    }
    let is_offset = |offset: &str| {
        let offset = offset.as_bytes();
        offset.len() == 5 && offset[2] == b':' && [0, 1, 3, 4].iter().all(|at| offset[*at].is_ascii_digit())
    };
    rest == "z" || rest.strip_prefix(['+', '-']).is_some_and(is_offset)
}

/// `1h30m`, or in words: `3 days`.
fn is_duration(text: &str) -> bool {
    const UNITS: &[&str] = &[
        "ns", "nano", "us", "µs", "micro", "ms", "milli", "s", "sec", "second", "m", "min", "minute", "h", "hr",
        "hour", "d", "day", "w", "wk", "week",
    ];
    if duration_ns(text).is_some() {
        return true;
    }
    let rest = text.trim_start();
    let unit = rest.trim_start_matches(|c: char| c.is_ascii_digit());
    let word: String = unit.trim_start().chars().take_while(|c| c.is_alphabetic()).collect::<String>().to_lowercase();
    unit.len() < rest.len() && UNITS.iter().any(|unit| word == *unit || word.strip_suffix('s') == Some(*unit))
}

fn is_email(text: &str) -> bool {
    // A name may stand in front: `Ann <ann@example.com>`.
    let address = text.rsplit_once('<').map_or(text, |(_, address)| address.strip_suffix('>').unwrap_or(""));
    let Some((user, domain)) = address.trim().rsplit_once('@') else { return false };
    let is_word =
        |text: &str| !text.is_empty() && !text.contains(|c: char| c.is_whitespace() || "<>(),;:\\\"[]@".contains(c));
    let is_quoted = user.len() > 2 && user.starts_with('"') && user.ends_with('"');
    (is_quoted || (is_word(user) && user.split('.').all(|part| !part.is_empty()))) && is_word(domain)
}

fn is_hostname(text: &str) -> bool {
    let is_label = |label: &str| {
        let inside = label.chars().all(|c| c.is_alphanumeric() || c == '-');
        (1..=63).contains(&label.len()) && inside && !label.starts_with('-') && !label.ends_with('-')
    };
    let labels: Vec<&str> = text.split('.').collect();
    let is_top = |label: &&str| labels.len() == 1 || (label.len() > 1 && label.chars().all(char::is_alphabetic));
    text.len() <= 255 && labels.iter().all(|label| is_label(label)) && labels.last().is_some_and(is_top)
}

fn is_mac(text: &str) -> bool {
    let pairs = |separator: char, len: usize| {
        let parts: Vec<&str> = text.split(separator).collect();
        matches!(parts.len() * len, 12 | 16 | 40) && parts.iter().all(|part| is_hex(part, len))
    };
    pairs(':', 2) || pairs('-', 2) || pairs('.', 4)
}

fn is_rgb_color(text: &str) -> bool {
    let inner = text.strip_prefix("rgb(").and_then(|rest| rest.strip_suffix(')'));
    let parts: Vec<&str> = inner.unwrap_or("").split(',').map(str::trim).collect();
    parts.len() == 3 && parts.iter().all(|part| part.parse::<u8>().is_ok())
}

/// An absolute URI or a path from the root.
fn is_uri(text: &str) -> bool {
    if text.contains(|c: char| c.is_control() || c == ' ') {
        return false;
    }
    let is_scheme = |scheme: &str| {
        scheme.starts_with(|c: char| c.is_ascii_alphabetic())
            && scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
    };
    text.starts_with('/') || text.split_once(':').is_some_and(|(scheme, rest)| is_scheme(scheme) && !rest.is_empty())
}

fn is_isbn10(text: &str) -> bool {
    let text = text.replace(['-', ' '], "").into_bytes();
    let digit = |(at, byte): (usize, &u8)| match byte {
        b'0'..=b'9' => Some(u32::from(byte - b'0')),
        b'X' if at == 9 => Some(10),
        _ => None,
    };
    let Some(digits) = text.iter().enumerate().map(digit).collect::<Option<Vec<u32>>>() else { return false };
    digits.len() == 10 && digits.iter().zip((1..=10).rev()).map(|(digit, weight)| digit * weight).sum::<u32>() % 11 == 0
}

fn is_isbn13(text: &str) -> bool {
    let text = text.replace(['-', ' '], "");
    let weighted = text.bytes().enumerate().map(|(at, byte)| u32::from(byte.wrapping_sub(b'0')) * [1, 3][at % 2]);
    text.len() == 13 && text.bytes().all(|byte| byte.is_ascii_digit()) && weighted.sum::<u32>() % 10 == 0
}

/// A UUID, with or without its dashes.
fn is_uuid(text: &str, version: Option<u8>) -> bool {
    let plain = text.replace('-', "");
    if !is_hex(&plain, 32) || (text.len() != 32 && text.split('-').map(str::len).ne([8, 4, 4, 4, 12])) {
        return false;
    }
    let bytes = plain.as_bytes();
    let has_variant = matches!(version, None | Some(b'3')) || b"89abAB".contains(&bytes[16]);
    version.is_none_or(|version| bytes[12] == version) && has_variant
}
