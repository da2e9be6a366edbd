//! Recovers from syntax errors like ANTLR, which generates Kubernetes' parser: it deletes or inserts one token, or
//! skips ahead. So the parser mostly reports the same errors with the same messages.

use super::{Abort, ParseResult, Parser, START_TOKENS, starts_expression};
use crate::syntax::ast::{Node, NodeId};
use crate::syntax::lexer::TokenKind;

impl Parser<'_> {
    /// The token as it is shown in an error.
    pub(super) fn token_text(&self) -> String {
        let token = self.token();
        if token.kind == TokenKind::End { "<EOF>".to_owned() } else { self.text(token) }
    }

    /// Reports a syntax error at the next token.
    pub(super) fn syntax_error(&mut self, message: &str) {
        if !std::mem::replace(&mut self.recovering, true) {
            let at = self.token().start as u32;
            self.report(at, format!("Syntax error: {message}"));
        }
    }

    /// Reports a missing expression and recovers.
    pub(super) fn recover_expression(&mut self, optional: bool) -> ParseResult {
        let optional = if optional { "'?', " } else { "" };
        let expected = format!("{{'[', '{{', '(', '.', '-', '!', {optional}{START_TOKENS}");
        // Drop this token if the next one starts an expression.
        let extra = self.peek() != TokenKind::End && starts_expression(self.peek_after(1));
        let what = if extra { "extraneous" } else { "mismatched" };
        self.syntax_error(&format!("{what} input '{}' expecting {expected}", self.token_text()));
        if extra {
            self.advance();
            return self.parse_expr();
        }
        Ok(self.skip_invalid_expression())
    }

    /// Skips to a token that may follow an expression.
    pub(super) fn skip_invalid_expression(&mut self) -> NodeId {
        let at = self.token().start as u32;
        while !self.can_follow_expression(self.open > 0) {
            self.advance();
            self.recovering = true;
        }
        self.ast.add(at, Node::Invalid)
    }

    /// Whether the next token may follow an expression. `inside` is set within brackets.
    fn can_follow_expression(&self, inside: bool) -> bool {
        match self.peek() {
            TokenKind::End => true,
            TokenKind::Symbol(")" | "]" | "}" | "," | ":") => inside,
            TokenKind::Symbol(sign) => !matches!(sign, "(" | "{" | "!" | "true" | "false" | "null"),
            _ => false,
        }
    }

    pub(super) fn expect(&mut self, sign: &str) -> Result<u32, Abort> {
        if let Some(at) = self.consume_symbol(sign) {
            return Ok(at);
        }
        let at = self.token().start as u32;
        let follows = match sign {
            ":" => starts_expression(self.peek()),
            _ if self.peek() == TokenKind::End => self.open == 1,
            _ => self.can_follow_expression(self.open > 1),
        };
        if matches!(self.peek_after(1), TokenKind::Symbol(s) if s == sign) {
            self.syntax_error(&format!("extraneous input '{}' expecting '{sign}'", self.token_text()));
            self.advance();
            self.advance();
        } else if follows {
            self.syntax_error(&format!("missing '{sign}' at '{}'", self.token_text()));
        } else {
            self.syntax_error(&format!("mismatched input '{}' expecting '{sign}'", self.token_text()));
            return Err(Abort);
        }
        Ok(at)
    }
}
