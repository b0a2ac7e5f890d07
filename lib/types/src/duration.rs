//! Parses durations in Go's syntax: `1h30m`, `-1.5s`, `0`.

/// Parses a duration into nanoseconds, with the range of Go's `time.Duration`.
pub fn duration_ns(text: &str) -> Option<i64> {
    parse(text)?.try_into().ok()
}

/// Parses a duration that is not negative into milliseconds. Rounds up, because zero often means "no limit".
pub fn duration_ms(text: &str) -> Option<u64> {
    u128::try_from(parse(text)?).ok()?.div_ceil(1_000_000).try_into().ok()
}

fn parse(text: &str) -> Option<i128> {
    let (sign, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    match rest {
        "" => return None,
        "0" => return Some(0),
        _ => {}
    }
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let digits = |text: &str| if text.is_empty() { Some(0) } else { text.parse::<u64>().ok().map(i128::from) };
    let mut total_ns = 0_i128;
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(|c| !is_numeric(c))?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let unit_ns: i128 = match unit {
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            _ => return None,
        };
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if whole.is_empty() && fraction.is_empty() {
            return None;
        }
        // Further digits are worth less than a nanosecond, even of an hour.
        let fraction = &fraction[..fraction.len().min(15)];
        let fraction_ns = digits(fraction)? * unit_ns / 10_i128.pow(fraction.len() as u32);
        total_ns = total_ns.checked_add(digits(whole)? * unit_ns + fraction_ns)?;
        rest = tail;
    }
    Some(total_ns * sign)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_in_both_units() {
        for (text, ns, ms) in [
            ("0", Some(0), Some(0)),
            ("1h30m", Some(5_400_000_000_000), Some(5_400_000)),
            ("1s500ms", Some(1_500_000_000), Some(1500)),
            ("+.5s", Some(500_000_000), Some(500)),
            ("1µs", Some(1000), Some(1)),
            ("-1.5s", Some(-1_500_000_000), None),
            ("3000000h", None, Some(10_800_000_000_000)),
            ("18446744073709551615ms", None, Some(u64::MAX)),
            ("18446744073709551615s", None, None),
        ] {
            assert_eq!((duration_ns(text), duration_ms(text)), (ns, ms), "{text}");
        }
        for text in ["", "-", "1", "s", ".s", "1d", "1 s", "1.2.3s", "1h-1m"] {
            assert_eq!((duration_ns(text), duration_ms(text)), (None, None), "{text}");
        }
    }
}
