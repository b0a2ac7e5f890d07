//! Reads a date from text as Node.js does. The standard specifies only the ISO format, and the engine's own parser
//! makes some date out of nearly any other text.

use rquickjs::qjs::{self, JSContext, JSValue};

const DAY_MS: i64 = 86_400_000;
const TIME_MS_MAX: i64 = 100_000_000 * DAY_MS;
const MONTHS: [&str; 12] = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const ZONES: [(&str, i64); 12] = [
    ("z", 0),
    ("ut", 0),
    ("utc", 0),
    ("gmt", 0),
    ("edt", -4),
    ("est", -5),
    ("cdt", -5),
    ("cst", -6),
    ("mdt", -6),
    ("mst", -7),
    ("pdt", -7),
    ("pst", -8),
];

unsafe extern "C" {
    /// See `edits/locale.mjs`.
    static mut js_parse_date: Option<extern "C" fn(*mut JSContext, JSValue) -> JSValue>;
}

#[derive(Clone, Copy, PartialEq)]
enum Token<'a> {
    Digits(&'a str),
    Word(&'a str),
    Sign(i64),
    Symbol(char),
    Space,
    /// A comment in parentheses, or other punctuation.
    Other,
}

/// The parts that have been read.
#[derive(Default)]
struct Fields {
    /// The year, month and day, in the order of the text.
    date: Vec<i64>,
    is_iso: bool,
    named_month: Option<i64>,
    /// From the hour to the millisecond.
    time: Vec<i64>,
    /// The hours that AM or PM adds.
    half_day: Option<i64>,
    zone: Option<Zone>,
}

#[derive(Clone, Copy)]
struct Zone {
    sign: i64,
    hours: i64,
    /// It is absent while minutes may follow.
    minutes: Option<i64>,
}

const UTC: Zone = Zone { sign: 1, hours: 0, minutes: Some(0) };

pub fn install() {
    // SAFETY: there is one thread.
    unsafe { js_parse_date = Some(parse_value) };
}

extern "C" fn parse_value(ctx: *mut JSContext, value: JSValue) -> JSValue {
    let mut length = 0;
    // SAFETY: the engine passes a live context and value, and the text is valid until it is freed.
    let text = unsafe {
        let start = qjs::JS_ToCStringLen2(ctx, &raw mut length, value, false);
        if start.is_null() {
            return qjs::JS_EXCEPTION;
        }
        let bytes = std::slice::from_raw_parts(start.cast(), length as usize);
        let text = String::from_utf8_lossy(bytes).to_ascii_lowercase();
        qjs::JS_FreeCString(ctx, start);
        text
    };
    qjs::JS_NewFloat64(parse(&text).map_or(f64::NAN, |time| time as f64))
}

fn parse(text: &str) -> Option<i64> {
    let tokens = tokens(text);
    let mut fields = Fields::default();
    let rest = fields.read_iso(&tokens)?;
    fields.read_loosely(rest)?;
    let local = fields.days()? * DAY_MS + fields.time_ms()?;
    let ahead_minutes = match fields.zone {
        Some(zone) => zone.sign * (zone.hours * 60 + zone.minutes.unwrap_or(0)),
        None => -i64::from(crate::zones::behind_of_local(local)),
    };
    Some(local - ahead_minutes * 60_000).filter(|time| time.abs() <= TIME_MS_MAX)
}

fn tokens(text: &str) -> Vec<Token<'_>> {
    let is_space = |it: char| it.is_whitespace() || it == '\u{feff}';
    let mut found = Vec::new();
    let mut rest = text.split('\0').next().unwrap_or_default();
    while let Some(first) = rest.chars().next() {
        let run = |belongs: &dyn Fn(char) -> bool| &rest[..rest.find(|it| !belongs(it)).unwrap_or(rest.len())];
        let whole = match first {
            '0'..='9' => run(&|it| it.is_ascii_digit()),
            '(' => comment(rest),
            'A'.. if !is_space(first) => run(&|it| it >= 'A' && !is_space(it)),
            _ => &rest[..first.len_utf8()],
        };
        found.push(match first {
            '0'..='9' => Token::Digits(whole),
            '+' => Token::Sign(1),
            '-' => Token::Sign(-1),
            ':' | '.' | ')' => Token::Symbol(first),
            _ if is_space(first) => Token::Space,
            'A'.. => Token::Word(whole),
            _ => Token::Other,
        });
        rest = &rest[whole.len()..];
    }
    found
}

/// Returns the start of a text, up to the parenthesis that closes its first one.
fn comment(text: &str) -> &str {
    let mut depth = 0;
    let last = text.bytes().position(|byte| {
        depth += i32::from(byte == b'(') - i32::from(byte == b')');
        depth == 0
    });
    last.map_or(text, |last| &text[..=last])
}

/// Only the first nine significant digits count.
fn number(digits: &str) -> i64 {
    digits.trim_start_matches('0').bytes().take(9).fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0'))
}

fn milliseconds(fraction: &str) -> i64 {
    number(&format!("{fraction:0<3}")[..3])
}

/// Returns the value of exactly two digits, if it is at most `max`.
fn two_digits(digits: &str, max: i64) -> Option<i64> {
    Some(number(digits)).filter(|value| digits.len() == 2 && *value <= max)
}

impl Fields {
    /// Reads as much as follows the ISO format, and returns the rest. After a `T`, all must follow it.
    fn read_iso<'a>(&mut self, tokens: &'a [Token<'a>]) -> Option<&'a [Token<'a>]> {
        let (year, mut rest) = match tokens {
            [Token::Sign(-1), Token::Digits("000000"), rest @ ..] => return Some(rest),
            [Token::Sign(sign), Token::Digits(year), rest @ ..] if year.len() == 6 => (sign * number(year), rest),
            [Token::Digits(year), rest @ ..] if year.len() == 4 => (number(year), rest),
            _ => return Some(tokens),
        };
        self.date.push(year);
        for max in [12, 31] {
            let [Token::Sign(-1), after @ ..] = rest else { break };
            let [Token::Digits(digits), tail @ ..] = after else { return Some(after) };
            let Some(value) = two_digits(digits, max).filter(|value| *value > 0) else { return Some(after) };
            self.date.push(value);
            rest = tail;
        }
        match rest {
            [] => self.zone = Some(UTC),
            [Token::Word("t"), time @ ..] => self.read_iso_time(time)?,
            _ => return Some(rest),
        }
        self.is_iso = true;
        Some(&[])
    }

    fn read_iso_time(&mut self, tokens: &[Token]) -> Option<()> {
        let [Token::Digits(hour), Token::Symbol(':'), Token::Digits(minute), after @ ..] = tokens else { return None };
        let mut rest = after;
        self.time = vec![two_digits(hour, 24)?, two_digits(minute, 59)?];
        if let [Token::Symbol(':'), Token::Digits(second), after @ ..] = rest {
            self.time.push(two_digits(second, 59)?);
            rest = after;
            if let [Token::Symbol('.'), Token::Digits(fraction), after @ ..] = rest {
                self.time.push(milliseconds(fraction));
                rest = after;
            }
        }
        let (sign, hours, minutes) = match *rest {
            [] => return Some(()),
            [Token::Word("z")] => (1, "00", "00"),
            [Token::Sign(sign), Token::Digits(both)] if both.len() == 4 => (sign, &both[..2], &both[2..]),
            [Token::Sign(sign), Token::Digits(hours), Token::Symbol(':'), Token::Digits(minutes)] => {
                (sign, hours, minutes)
            }
            _ => return None,
        };
        self.zone = Some(Zone { sign, hours: two_digits(hours, 23)?, minutes: Some(two_digits(minutes, 59)?) });
        Some(())
    }

    /// Reads parts in any order. Unknown words are allowed only before the first number.
    fn read_loosely<'a>(&mut self, mut rest: &'a [Token<'a>]) -> Option<()> {
        while let [token, after @ ..] = rest {
            let has_number = !self.date.is_empty() || !self.time.is_empty();
            let is_utc = self.zone.is_some_and(|zone| zone.hours == 0 && zone.minutes == Some(0));
            rest = match *token {
                Token::Digits(digits) => self.read_number(number(digits), after)?,
                Token::Word(word) => self.read_word(word, after)?,
                Token::Sign(sign) if is_utc || !self.time.is_empty() => self.read_offset(sign, after)?,
                Token::Sign(_) | Token::Symbol(')') if has_number => return None,
                _ => after,
            };
        }
        Some(())
    }

    fn read_number<'a>(&mut self, value: i64, after: &'a [Token<'a>]) -> Option<&'a [Token<'a>]> {
        let continues_time = matches!((self.time.len(), value), (1 | 2, ..60) | (3, ..1000));
        match after {
            [Token::Symbol(':'), Token::Symbol(':'), rest @ ..] => {
                self.time.is_empty().then(|| self.time.extend([value, 0]))?;
                return Some(rest);
            }
            [Token::Symbol(':'), rest @ ..] => {
                (self.time.len() < 4).then(|| self.time.push(value))?;
                return Some(skip(rest, Token::Symbol('.')));
            }
            [Token::Symbol('.'), rest @ ..] if continues_time => {
                let [Token::Digits(fraction), rest @ ..] = rest else { return None };
                self.time.extend([value, milliseconds(fraction)]);
                self.time.resize(4, 0);
                return Some(rest);
            }
            _ => {}
        }
        let rest = skip(after, Token::Symbol('.'));
        if let Some(zone) = self.zone.as_mut().filter(|zone| zone.minutes.is_none() && value < 60) {
            zone.minutes = Some(value);
            Some(rest)
        } else if continues_time {
            self.time.push(value);
            self.time.resize(4, 0);
            matches!(rest, [] | [Token::Space | Token::Word("z") | Token::Sign(_), ..]).then_some(rest)
        } else {
            (self.date.len() < 3).then(|| self.date.push(value))?;
            Some(skip(rest, Token::Sign(-1)))
        }
    }

    fn read_word<'a>(&mut self, word: &str, after: &'a [Token<'a>]) -> Option<&'a [Token<'a>]> {
        let has_number = !self.date.is_empty() || !self.time.is_empty();
        if let Some(index) = MONTHS.iter().position(|month| word.starts_with(month)) {
            self.named_month = Some(index as i64 + 1);
            return Some(skip(after, Token::Sign(-1)));
        }
        match ZONES.iter().find(|(name, _)| *name == word) {
            Some((_, hours)) if has_number => self.zone = Some(Zone { sign: -1, hours: -hours, ..UTC }),
            _ if word == "am" && !self.time.is_empty() => self.half_day = Some(0),
            _ if word == "pm" && !self.time.is_empty() => self.half_day = Some(12),
            _ if has_number || matches!(after, [Token::Digits(_), ..]) => return None,
            _ => {}
        }
        Some(after)
    }

    fn read_offset<'a>(&mut self, sign: i64, after: &'a [Token<'a>]) -> Option<&'a [Token<'a>]> {
        let (digits, rest) = match after {
            [Token::Digits(digits), rest @ ..] => (*digits, rest),
            _ => ("", after),
        };
        let value = number(digits);
        self.zone = Some(match (digits.len(), rest) {
            (_, [Token::Symbol(':'), ..]) => Zone { sign, hours: value, minutes: None },
            (1 | 2, _) => Zone { sign, hours: value, minutes: Some(0) },
            (3 | 4, _) => Zone { sign, hours: value / 100, minutes: Some(value % 100) },
            _ => return None,
        });
        Some(rest)
    }

    /// Returns the days since 1970. A day up to 31 that its month lacks runs into the next month.
    fn days(&self) -> Option<i64> {
        let first = *self.date.first()?;
        let [second, third] = [1, 2].map(|index| self.date.get(index).copied().unwrap_or(1));
        let starts_with_year = self.is_iso || !(1..=31).contains(&first);
        let (year, month, day) = match self.named_month {
            None if starts_with_year => (first, second, third),
            None => (third, first, second),
            Some(month) if starts_with_year => (first, month, second),
            Some(month) => (second, month, first),
        };
        let year = match year {
            0..50 if !self.is_iso => year + 2000,
            50..100 if !self.is_iso => year + 1900,
            _ => year,
        };
        if year.abs() > 1_000_000 || !(1..=12).contains(&month) || !(1..=31).contains(&day) {
            return None;
        }
        // In a year that begins in March, the leap day is the last one.
        let year = year - i64::from(month < 3);
        let leap_days = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
        Some(365 * year + leap_days + (153 * ((month + 9) % 12) + 2) / 5 + day - 719_469)
    }

    fn time_ms(&self) -> Option<i64> {
        let [hour, minute, second, millisecond] = [0, 1, 2, 3].map(|index| self.time.get(index).copied().unwrap_or(0));
        let hour = match self.half_day {
            Some(added) => (hour <= 12).then_some(hour % 12 + added)?,
            None => hour,
        };
        let total = ((hour * 60 + minute) * 60 + second) * 1000 + millisecond;
        (minute < 60 && second < 60 && millisecond < 1000 && total <= DAY_MS).then_some(total)
    }
}

fn skip<'a>(tokens: &'a [Token<'a>], optional: Token<'a>) -> &'a [Token<'a>] {
    tokens.strip_prefix(&[optional]).unwrap_or(tokens)
}
