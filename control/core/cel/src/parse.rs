//! The parser. It implements the grammar of the CEL specification, with optional syntax.

mod lex;
mod macros;
mod text;

use crate::ast::{Entry, Expr, HEIGHT_MAX, Item, Kind, Literal, Select, SelectMode};
use crate::issue::{Issue, Issues};
use dhow_api::kinds::CEL_RESERVED;
use lex::{PositionedToken, Token};

/// Longer texts are refused, in characters.
const TEXT_MAX: usize = 100_000;
/// Brackets within brackets beyond these are refused: each costs stack.
const NESTING_MAX: u16 = 100;

/// What an expression may begin with.
const BEGINNINGS: &str = "{'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, \
                          STRING, BYTES, IDENTIFIER}";

/// Reads a text; macros are expanded.
pub(crate) fn parse(source: &str) -> Result<Expr, Issues> {
    let size = source.chars().count();
    if size > TEXT_MAX {
        let message = format!("expression code point size exceeds limit: size: {size}, limit {TEXT_MAX}");
        return Err(Issues::new(source, vec![Issue { at: None, message }]));
    }
    let mut issues = Vec::new();
    let tokens = lex::lex(source, &mut issues);
    let mut parser = Parser { tokens, next: 0, depth: 0 };
    let parsed = parser.expr().and_then(|expr| match &parser.peek().token {
        Token::End => Ok(expr),
        _ => Err(parser.unexpected("extraneous", "<EOF>")),
    });
    match parsed {
        Ok(expr) if issues.is_empty() => Ok(expr),
        Ok(_) => Err(Issues::new(source, issues)),
        Err(issue) => {
            issues.push(issue);
            Err(Issues::new(source, issues))
        }
    }
}

type Parsed<T = Expr> = Result<T, Issue>;

struct Parser {
    tokens: Vec<PositionedToken>,
    next: usize,
    depth: u16,
}

/// How strongly each operator binds, and its name as a function.
const OPERATORS: [(&str, u8, &str); 12] = [
    ("<", 1, "_<_"),
    ("<=", 1, "_<=_"),
    (">=", 1, "_>=_"),
    (">", 1, "_>_"),
    ("==", 1, "_==_"),
    ("!=", 1, "_!=_"),
    ("in", 1, "@in"),
    ("+", 2, "_+_"),
    ("-", 2, "_-_"),
    ("*", 3, "_*_"),
    ("/", 3, "_/_"),
    ("%", 3, "_%_"),
];

impl Parser {
    fn peek(&self) -> &PositionedToken {
        &self.tokens[self.next]
    }

    fn at(&self) -> u32 {
        self.peek().at
    }

    /// Goes to the next token; the last one stays.
    fn advance(&mut self) -> PositionedToken {
        let token = self.peek().clone();
        self.next = (self.next + 1).min(self.tokens.len() - 1);
        token
    }

    fn take(&mut self, sign: &str) -> bool {
        let found = matches!(&self.peek().token, Token::Sign(found) if *found == sign);
        if found {
            self.advance();
        }
        found
    }

    fn expect(&mut self, sign: &str) -> Parsed<()> {
        if self.take(sign) { Ok(()) } else { Err(self.unexpected("mismatched", &format!("'{sign}'"))) }
    }

    fn unexpected(&self, how: &str, expected: &str) -> Issue {
        let PositionedToken { at, text, .. } = self.peek();
        Issue { at: Some(*at), message: format!("Syntax error: {how} input '{text}' expecting {expected}") }
    }

    fn expr(&mut self) -> Parsed {
        if self.depth == NESTING_MAX {
            return Err(Issue { at: None, message: format!("expression recursion limit exceeded: {NESTING_MAX}") });
        }
        self.depth += 1;
        let condition = self.logic("||")?;
        let at = self.at();
        let expr = if self.take("?") {
            let yes = self.logic("||")?;
            self.expect(":")?;
            let no = self.expr()?;
            low(Expr::call(at, "_?_:_", vec![condition, yes, no]))?
        } else {
            condition
        };
        self.depth -= 1;
        Ok(expr)
    }

    fn logic(&mut self, sign: &str) -> Parsed {
        let is_or = sign == "||";
        let mut terms = Vec::new();
        loop {
            terms.push(if is_or { self.logic("&&")? } else { self.binary(1)? });
            let at = self.at();
            if !self.take(sign) {
                return match terms.len() {
                    1 => Ok(terms.remove(0)),
                    _ => low(Expr::new(at, Kind::Logic { is_or, terms })),
                };
            }
        }
    }

    /// Operators that bind at least so strongly; equal ones from the left.
    fn binary(&mut self, strength: u8) -> Parsed {
        let mut left = self.unary()?;
        while let Token::Sign(sign) = self.peek().token
            && let Some((_, found, function)) =
                OPERATORS.iter().find(|(text, found, _)| *text == sign && *found >= strength)
        {
            let at = self.advance().at;
            let right = self.binary(found + 1)?;
            left = low(Expr::call(at, function, vec![left, right]))?;
        }
        Ok(left)
    }

    fn unary(&mut self) -> Parsed {
        for (sign, function) in [("!", "!_"), ("-", "-_")] {
            let at = self.at();
            let mut count = 0;
            while self.take(sign) {
                count += 1;
            }
            if count == 0 {
                continue;
            }
            // The sign before a number is a part of it, so that the smallest whole number can be written.
            let is_number = matches!(self.peek().token, Token::Int(_) | Token::Double(_));
            let operand = if sign == "-" && is_number {
                count -= 1;
                let first = self.number("-")?;
                self.member(first)?
            } else {
                let first = self.primary()?;
                self.member(first)?
            };
            return if count % 2 == 0 { Ok(operand) } else { low(Expr::call(at, function, vec![operand])) };
        }
        let first = self.primary()?;
        self.member(first)
    }

    /// Fields, methods and indexes behind an operand.
    fn member(&mut self, mut operand: Expr) -> Parsed {
        loop {
            let at = self.at();
            if self.take(".") {
                let mode = if self.take("?") { SelectMode::Optional } else { SelectMode::Get };
                let field = match self.advance().token {
                    Token::Ident(name) if !["true", "false", "null"].contains(&name.as_str()) => name,
                    Token::Quoted(_) => {
                        return Err(Issue { at: Some(at + 1), message: "unsupported syntax: '`'".to_owned() });
                    }
                    _ => {
                        self.next = self.next.saturating_sub(usize::from(self.peek().token != Token::End));
                        return Err(self.unexpected("mismatched", "IDENTIFIER"));
                    }
                };
                let open = self.at();
                operand = if mode == SelectMode::Get && self.take("(") {
                    let args = self.list(")", Parser::expr)?;
                    macros::method(open, &field, operand, args)?
                } else {
                    Expr::new(at, Kind::Select(Box::new(Select { operand, field, mode })))
                };
            } else if self.take("[") {
                let function = if self.take("?") { "_[?_]" } else { "_[_]" };
                let index = self.expr()?;
                self.expect("]")?;
                operand = Expr::call(at, function, vec![operand, index]);
            } else if let Some(name) = operand.qualified_name()
                && self.take("{")
            {
                let fields = self.list("}", Parser::field)?;
                operand = Expr::new(at, Kind::Struct { name, fields });
            } else {
                return Ok(operand);
            }
            operand = low(operand)?;
        }
    }

    fn primary(&mut self) -> Parsed {
        let PositionedToken { token, at, .. } = self.peek().clone();
        match token {
            Token::Int(_) | Token::Uint(_) | Token::Double(_) => return self.number(""),
            Token::Sign("(") => {
                self.advance();
                let inner = self.expr()?;
                self.expect(")")?;
                return Ok(inner);
            }
            Token::Sign("[") => {
                self.advance();
                let items = self.list("]", Parser::item)?;
                return low(Expr::new(at, Kind::List(items)));
            }
            Token::Sign("{") => {
                self.advance();
                let entries = self.list("}", Parser::entry)?;
                return low(Expr::new(at, Kind::Map(entries)));
            }
            _ => {}
        }
        // A leading dot means the root, which is where all names are.
        self.take(".");
        let literal = match self.peek().token.clone() {
            Token::String(text) => Literal::String(text),
            Token::Bytes(bytes) => Literal::Bytes(bytes),
            Token::Ident(name) => match name.as_str() {
                "null" => Literal::Null,
                "true" => Literal::Bool(true),
                "false" => Literal::Bool(false),
                _ => return self.name(at, &name),
            },
            _ => return Err(self.unexpected("mismatched", BEGINNINGS)),
        };
        self.advance();
        Ok(Expr::literal(at, literal))
    }

    fn name(&mut self, at: u32, name: &str) -> Parsed {
        if CEL_RESERVED.contains(&name) {
            return Err(Issue { at: Some(at), message: format!("reserved identifier: {name}") });
        }
        self.advance();
        let open = self.at();
        if !self.take("(") {
            return Ok(Expr::ident(at, name));
        }
        let args = self.list(")", Parser::expr)?;
        low(macros::function(open, name, args)?)
    }

    fn number(&mut self, sign: &str) -> Parsed {
        let PositionedToken { token, at, .. } = self.advance();
        let at = at - sign.len() as u32;
        let whole = |digits: &str| match digits.strip_prefix("0x") {
            Some(digits) => i128::from_str_radix(digits, 16),
            None => digits.parse::<i128>(),
        };
        let signed = |value: i128| if sign.is_empty() { value } else { -value };
        let (literal, kind) = match token {
            Token::Int(digits) => {
                (whole(&digits).ok().and_then(|value| signed(value).try_into().ok()).map(Literal::Int), "int")
            }
            Token::Uint(digits) => {
                (whole(&digits).ok().and_then(|value| value.try_into().ok()).map(Literal::Uint), "uint")
            }
            Token::Double(text) => {
                let value = format!("{sign}{text}").parse::<f64>().ok().filter(|value| value.is_finite());
                (value.map(Literal::Double), "double")
            }
            _ => (None, "number"),
        };
        let literal = literal.ok_or_else(|| Issue { at: Some(at), message: format!("invalid {kind} literal") })?;
        Ok(Expr::literal(at, literal))
    }

    /// What stands between brackets; the opening one has been read. A comma may stand at the end, except of arguments.
    fn list<T>(&mut self, close: &str, read: fn(&mut Parser) -> Parsed<T>) -> Parsed<Vec<T>> {
        let mut items = Vec::new();
        loop {
            if (items.is_empty() || close != ")") && self.take(close) {
                return Ok(items);
            }
            items.push(read(self)?);
            if !self.take(",") {
                self.expect(close)?;
                return Ok(items);
            }
        }
    }

    fn item(&mut self) -> Parsed<Item> {
        let optional = self.take("?");
        Ok(Item { value: self.expr()?, optional })
    }

    fn entry(&mut self) -> Parsed<Entry> {
        let optional = self.take("?");
        let key = self.expr()?;
        self.expect(":")?;
        Ok(Entry { key, item: Item { value: self.expr()?, optional } })
    }

    fn field(&mut self) -> Parsed<(String, Item)> {
        let optional = self.take("?");
        let Token::Ident(name) = self.peek().token.clone() else {
            return Err(self.unexpected("mismatched", "IDENTIFIER"));
        };
        self.advance();
        self.expect(":")?;
        Ok((name, Item { value: self.expr()?, optional }))
    }
}

/// Refuses a tree that has grown too high.
fn low(expr: Expr) -> Parsed {
    if expr.height <= HEIGHT_MAX {
        return Ok(expr);
    }
    Err(Issue { at: None, message: "max recursion depth exceeded".to_owned() })
}
