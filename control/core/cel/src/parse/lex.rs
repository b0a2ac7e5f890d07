//! The lexer.

use super::text;
use crate::issue::Issue;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token {
    Ident(String),
    /// A field's name between back-ticks.
    Quoted(String),
    Int(String),
    Uint(String),
    Double(String),
    String(String),
    Bytes(Vec<u8>),
    /// An operator or a bracket.
    Sign(&'static str),
    End,
}

/// A token and its position.
#[derive(Clone, Debug)]
pub(super) struct PositionedToken {
    pub(super) token: Token,
    /// In characters.
    pub(super) at: u32,
    /// The text of the token, for messages.
    pub(super) text: String,
}

/// Longer signs come first.
const SIGNS: &[&str] = &[
    "==", "!=", "<=", ">=", "&&", "||", "[", "]", "{", "}", "(", ")", ".", ",", "-", "!", "?", ":", "+", "*", "/", "%",
    "<", ">",
];

/// Cuts a text into tokens; what belongs to none is told and left out.
pub(super) fn lex(source: &str, issues: &mut Vec<Issue>) -> Vec<PositionedToken> {
    let mut lexer = Lexer { source, byte: 0, at: 0 };
    let mut tokens = Vec::new();
    loop {
        lexer.skip_space();
        let begin = lexer.byte;
        let at = lexer.at;
        if begin == source.len() {
            tokens.push(PositionedToken { token: Token::End, at, text: "<EOF>".to_owned() });
            return tokens;
        }
        match lexer.next() {
            Ok(token) => tokens.push(PositionedToken { token, at, text: source[begin..lexer.byte].to_owned() }),
            Err(message) => issues.push(Issue { at: Some(at), message }),
        }
    }
}

struct Lexer<'a> {
    source: &'a str,
    byte: usize,
    at: u32,
}

impl<'a> Lexer<'a> {
    fn rest(&self) -> &'a str {
        &self.source[self.byte..]
    }

    /// Goes over so many bytes, and gives them.
    fn take(&mut self, bytes: usize) -> &'a str {
        let taken = &self.rest()[..bytes];
        self.byte += bytes;
        self.at += taken.chars().count() as u32;
        taken
    }

    fn take_while(&mut self, holds: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        self.take(rest.find(|c| !holds(c)).unwrap_or(rest.len()))
    }

    fn skip_space(&mut self) {
        loop {
            self.take_while(|c| matches!(c, '\t' | ' ' | '\r' | '\n' | '\u{c}'));
            if !self.rest().starts_with("//") {
                return;
            }
            self.take_while(|c| c != '\n');
        }
    }

    fn next(&mut self) -> Result<Token, String> {
        let rest = self.rest();
        let mut ahead = rest.chars();
        let first = ahead.next().unwrap_or_default();
        let second = ahead.next().unwrap_or_default();
        if let Some(bytes) = text::quoted_len(rest) {
            return text::read(self.take(bytes)).map(|read| match read {
                text::QuotedLiteral::String(text) => Token::String(text),
                text::QuotedLiteral::Bytes(bytes) => Token::Bytes(bytes),
            });
        }
        if first.is_ascii_digit() || first == '.' && second.is_ascii_digit() {
            return Ok(self.number());
        }
        if first.is_ascii_alphabetic() || first == '_' {
            let name = self.take_while(|c| c.is_ascii_alphanumeric() || c == '_');
            return Ok(if name == "in" { Token::Sign("in") } else { Token::Ident(name.to_owned()) });
        }
        if first == '`'
            && let Some(end) = rest[1..].find('`')
            && rest[1..=end].chars().all(|c| c.is_ascii_alphanumeric() || "_.-/ ".contains(c))
        {
            return Ok(Token::Quoted(self.take(end + 2)[1..=end].to_owned()));
        }
        match SIGNS.iter().find(|sign| rest.starts_with(**sign)) {
            Some(sign) => {
                self.take(sign.len());
                Ok(Token::Sign(sign))
            }
            None => {
                let bad = self.take(first.len_utf8());
                Err(format!("Syntax error: token recognition error at: '{bad}'"))
            }
        }
    }

    fn number(&mut self) -> Token {
        let rest = self.rest().as_bytes();
        if rest.starts_with(b"0x") && rest.get(2).is_some_and(u8::is_ascii_hexdigit) {
            let digits = 2 + rest[2..].iter().take_while(|byte| byte.is_ascii_hexdigit()).count();
            return self.whole(digits);
        }
        let digits = |from: usize| rest[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        let mut end = digits(0);
        let mut is_double = false;
        if rest.get(end) == Some(&b'.') && digits(end + 1) > 0 {
            end += 1 + digits(end + 1);
            is_double = true;
        }
        if matches!(rest.get(end), Some(b'e' | b'E')) {
            let sign = usize::from(matches!(rest.get(end + 1), Some(b'+' | b'-')));
            let exponent = if end + 1 + sign <= rest.len() { digits(end + 1 + sign) } else { 0 };
            if exponent > 0 {
                end += 1 + sign + exponent;
                is_double = true;
            }
        }
        if is_double { Token::Double(self.take(end).to_owned()) } else { self.whole(end) }
    }

    fn whole(&mut self, end: usize) -> Token {
        let digits = self.take(end).to_owned();
        if self.rest().starts_with(['u', 'U']) {
            self.take(1);
            return Token::Uint(digits);
        }
        Token::Int(digits)
    }
}
