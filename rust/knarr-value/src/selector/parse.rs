//! Parses the text form of label selectors, like apimachinery's Lexer and Parser, with the same error texts.

use super::label::{LabelSelector, Operator, Requirement};
use crate::error::quote;
use crate::{Error, Result, Str, formats};
use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token {
    End,
    Identifier,
    Close,
    Comma,
    Not,
    DoubleEquals,
    Equals,
    Greater,
    In,
    Less,
    NotEquals,
    NotIn,
    Open,
}

fn keyword_token(text: &str) -> Option<Token> {
    Some(match text {
        ")" => Token::Close,
        "," => Token::Comma,
        "!" => Token::Not,
        "==" => Token::DoubleEquals,
        "=" => Token::Equals,
        ">" => Token::Greater,
        "in" => Token::In,
        "<" => Token::Less,
        "!=" => Token::NotEquals,
        "notin" => Token::NotIn,
        "(" => Token::Open,
        _ => return None,
    })
}

fn is_symbol_byte(b: u8) -> bool {
    b"=!(),><".contains(&b)
}

fn tokenize(text: &str) -> Vec<(Token, String)> {
    let bytes = text.as_bytes();
    let (mut items, mut at) = (Vec::new(), 0);
    loop {
        while at < bytes.len() && b" \t\r\n".contains(&bytes[at]) {
            at += 1;
        }
        // Treat a NUL byte as the end of the input, as Kubernetes does.
        if at >= bytes.len() || bytes[at] == 0 {
            items.push((Token::End, String::new()));
            return items;
        }
        let start = at;
        if is_symbol_byte(bytes[at]) {
            // Each symbol is a token of its own, except in `==` and `!=`.
            at += if matches!(bytes[at..], [b'=' | b'!', b'=', ..]) { 2 } else { 1 };
        } else {
            while at < bytes.len() && bytes[at] != 0 && !is_symbol_byte(bytes[at]) && !b" \t\r\n".contains(&bytes[at]) {
                at += 1;
            }
        }
        let word = &text[start..at];
        items.push((keyword_token(word).unwrap_or(Token::Identifier), word.to_owned()));
    }
}

struct Parser {
    items: Vec<(Token, String)>,
    at: usize,
}

fn unexpected_token(literal: &str, expected: &str) -> Error {
    Error::LabelSelector(format!("found '{literal}', expected: {expected}"))
}

impl LabelSelector {
    /// Parses the text form: `app=web,tier in (a, b),!old`. "" matches everything. Terms are sorted by key.
    ///
    /// Errors: [`Error::LabelSelector`] with the text of labels.Parse.
    pub fn parse(text: &str) -> Result<Self> {
        parse_requirements(text).map(Self::from_requirements)
    }
}

fn parse_requirements(text: &str) -> Result<Vec<Requirement>> {
    let mut p = Parser { items: tokenize(text), at: 0 };
    let mut out = Vec::new();
    loop {
        let (token, literal) = p.peek();
        match token {
            Token::Identifier | Token::Not => {
                let requirement = p.parse_requirement();
                out.push(requirement.map_err(|e| Error::LabelSelector(format!("unable to parse requirement: {e}")))?);
                let (token, literal) = p.next();
                match token {
                    Token::End => return Ok(out),
                    Token::Comma => {
                        let (token, literal) = p.peek();
                        if !matches!(token, Token::Identifier | Token::Not) {
                            return Err(unexpected_token(&literal, "identifier after ','"));
                        }
                    }
                    _ => return Err(unexpected_token(&literal, "',' or 'end of string'")),
                }
            }
            Token::End => return Ok(out),
            _ => return Err(unexpected_token(&literal, "!, identifier, or 'end of string'")),
        }
    }
}

impl Parser {
    fn peek_raw(&self) -> (Token, String) {
        self.items.get(self.at).cloned().unwrap_or((Token::End, String::new()))
    }

    /// The current token, with `in` and `notin` treated as ordinary words.
    fn peek(&self) -> (Token, String) {
        match self.peek_raw() {
            (Token::In | Token::NotIn, literal) => (Token::Identifier, literal),
            other => other,
        }
    }

    fn next(&mut self) -> (Token, String) {
        let item = self.peek();
        self.at += 1;
        item
    }

    fn parse_requirement(&mut self) -> Result<Requirement> {
        let (mut token, mut key) = self.next();
        let negated = token == Token::Not;
        if negated {
            (token, key) = self.next();
        }
        if token != Token::Identifier {
            return Err(unexpected_token(&key, "identifier"));
        }
        let messages = formats::validate_qualified_name(&key);
        if !messages.is_empty() {
            let message = format!("<nil>: Invalid value: {}: {}", quote(&key), messages.join("; "));
            return Err(Error::LabelSelector(message));
        }
        if negated {
            return Requirement::new(key, Operator::DoesNotExist, Vec::new());
        }
        if matches!(self.peek().0, Token::End | Token::Comma) {
            return Requirement::new(key, Operator::Exists, Vec::new());
        }
        let (token, literal) = self.peek_raw();
        self.at += 1;
        let operator = match token {
            Token::In => Operator::In,
            Token::NotIn => Operator::NotIn,
            Token::Equals => Operator::Equals,
            Token::DoubleEquals => Operator::DoubleEquals,
            Token::NotEquals => Operator::NotEquals,
            Token::Greater => Operator::GreaterThan,
            Token::Less => Operator::LessThan,
            _ => return Err(unexpected_token(&literal, "in, notin, =, ==, !=, gt, lt")),
        };
        let values = match operator {
            Operator::In | Operator::NotIn => self.parse_values()?,
            _ => self.parse_exact_value()?,
        };
        Requirement::new(key, operator, values.into_iter().map(Str::from).collect())
    }

    fn parse_values(&mut self) -> Result<BTreeSet<String>> {
        let (token, literal) = self.next();
        if token != Token::Open {
            return Err(Error::LabelSelector(format!("found '{literal}' expected: '('")));
        }
        let (token, literal) = self.peek();
        match token {
            Token::Identifier | Token::Comma => {
                let set = self.parse_identifiers()?;
                if self.next().0 != Token::Close {
                    return Err(unexpected_token(&literal, "')'"));
                }
                Ok(set)
            }
            Token::Close => {
                self.at += 1;
                Ok(BTreeSet::from([String::new()]))
            }
            _ => Err(unexpected_token(&literal, "',', ')' or identifier")),
        }
    }

    /// Parses the values of a set. A missing value, as in `(,a)`, `(a,,b)` or `(a,)`, is the empty string.
    fn parse_identifiers(&mut self) -> Result<BTreeSet<String>> {
        let mut set = BTreeSet::new();
        loop {
            let (token, literal) = self.next();
            match token {
                Token::Identifier => {
                    set.insert(literal);
                    match self.peek() {
                        (Token::Comma, _) => {}
                        (Token::Close, _) => return Ok(set),
                        (_, literal) => return Err(unexpected_token(&literal, "',' or ')'")),
                    }
                }
                Token::Comma => {
                    if set.is_empty() {
                        set.insert(String::new());
                    }
                    match self.peek().0 {
                        Token::Close => {
                            set.insert(String::new());
                            return Ok(set);
                        }
                        Token::Comma => {
                            self.at += 1;
                            set.insert(String::new());
                        }
                        _ => {}
                    }
                }
                _ => return Err(unexpected_token(&literal, "',', or identifier")),
            }
        }
    }

    fn parse_exact_value(&mut self) -> Result<BTreeSet<String>> {
        if matches!(self.peek().0, Token::End | Token::Comma) {
            return Ok(BTreeSet::from([String::new()]));
        }
        match self.next() {
            (Token::Identifier, literal) => Ok(BTreeSet::from([literal])),
            (_, literal) => Err(unexpected_token(&literal, "identifier")),
        }
    }
}
