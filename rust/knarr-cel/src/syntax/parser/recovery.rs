//! Recovers from syntax errors like ANTLR, which generates Kubernetes' parser: it deletes or inserts one token, or
//! skips ahead. So the parser mostly reports the same errors with the same messages.

use super::{BEGINNINGS, Parsed, Parser, Stop, begins};
use crate::syntax::ast::{Id, Node};
use crate::syntax::lexer::Kind;

impl Parser<'_> {
    /// The token as it is shown in an error.
    pub(super) fn shown(&self) -> String {
        let token = self.token();
        if token.kind == Kind::End { "<EOF>".to_owned() } else { self.text(token) }
    }

    /// Reports a syntax error at the next token.
    pub(super) fn syntax(&mut self, message: &str) {
        if !std::mem::replace(&mut self.lost, true) {
            let at = self.token().start as u32;
            self.issue(at, format!("Syntax error: {message}"));
        }
    }

    /// Reports a missing expression and recovers.
    pub(super) fn no_expression(&mut self, optional: bool) -> Parsed {
        let optional = if optional { "'?', " } else { "" };
        let expected = format!("{{'[', '{{', '(', '.', '-', '!', {optional}{BEGINNINGS}");
        // Drop this token if the next one starts an expression.
        let extra = self.peek() != Kind::End && begins(self.peek_after(1));
        let what = if extra { "extraneous" } else { "mismatched" };
        self.syntax(&format!("{what} input '{}' expecting {expected}", self.shown()));
        if extra {
            self.advance();
            return self.expr();
        }
        Ok(self.skip())
    }

    /// Skips to a token that may follow an expression.
    pub(super) fn skip(&mut self) -> Id {
        let at = self.token().start as u32;
        while !self.may_follow(self.open > 0) {
            self.advance();
            self.lost = true;
        }
        self.ast.add(at, Node::Wrong)
    }

    /// Whether the next token may follow an expression. `inside` is set within brackets.
    fn may_follow(&self, inside: bool) -> bool {
        match self.peek() {
            Kind::End => true,
            Kind::Sign(")" | "]" | "}" | "," | ":") => inside,
            Kind::Sign(sign) => !matches!(sign, "(" | "{" | "!" | "true" | "false" | "null"),
            _ => false,
        }
    }

    pub(super) fn expect(&mut self, sign: &str) -> Result<u32, Stop> {
        if let Some(at) = self.take(sign) {
            return Ok(at);
        }
        let at = self.token().start as u32;
        let follows = match sign {
            ":" => begins(self.peek()),
            _ if self.peek() == Kind::End => self.open == 1,
            _ => self.may_follow(self.open > 1),
        };
        if matches!(self.peek_after(1), Kind::Sign(s) if s == sign) {
            self.syntax(&format!("extraneous input '{}' expecting '{sign}'", self.shown()));
            self.advance();
            self.advance();
        } else if follows {
            self.syntax(&format!("missing '{sign}' at '{}'", self.shown()));
        } else {
            self.syntax(&format!("mismatched input '{}' expecting '{sign}'", self.shown()));
            return Err(Stop);
        }
        Ok(at)
    }
}
