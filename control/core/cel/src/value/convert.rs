//! Formats durations and floating-point numbers as Go does.

/// The seconds of a duration: `90s`, `1.5s`.
pub(crate) fn format_duration(nanos: i64) -> String {
    format!("{}s", nanos as f64 / 1e9)
}

/// A number as Go's `%g` has it: the fewest digits, with an exponent if it is very small or large.
pub(crate) fn go_double(value: f64) -> String {
    if value.is_nan() {
        return "NaN".to_owned();
    }
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }
    let scientific = format!("{value:e}");
    let Some((digits, exponent)) = scientific.split_once('e') else { return scientific };
    match exponent.parse::<i32>() {
        Ok(power) if value != 0.0 && !(-4..6).contains(&power) => {
            format!("{digits}e{}{:02}", if power < 0 { '-' } else { '+' }, power.abs())
        }
        _ => format!("{value}"),
    }
}
