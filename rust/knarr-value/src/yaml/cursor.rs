//! A position in YAML text, and the classes of characters that the syntax distinguishes.

use crate::Error;

/// A source position. `line` counts from 1; `column` and `chars` count characters from 0.
#[derive(Clone, Copy, Debug)]
pub(super) struct SourcePosition {
    pub line: usize,
    pub column: usize,
    pub chars: usize,
}

impl SourcePosition {
    pub fn error(self, message: impl Into<String>) -> Error {
        Error::Yaml { message: message.into(), line: self.line, column: self.column + 1 }
    }
}

/// The end-of-text sentinel. Valid text cannot contain it.
pub(super) const END: char = '\0';

pub(super) fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t')
}

/// Whether the character is a line break in YAML 1.1.
pub(super) fn is_line_break(c: char) -> bool {
    matches!(c, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}')
}

pub(super) fn ends_line(c: char) -> bool {
    c == END || is_line_break(c)
}

pub(super) fn ends_word(c: char) -> bool {
    is_blank(c) || ends_line(c)
}

pub(super) fn is_flow_indicator(c: char) -> bool {
    matches!(c, ',' | '[' | ']' | '{' | '}')
}

#[derive(Clone)]
pub(super) struct Cursor<'t> {
    pub rest: &'t str,
    pub mark: SourcePosition,
}

impl<'t> Cursor<'t> {
    /// Starts at the beginning of the text. Fails if the text has a control character.
    pub fn new(text: &'t str) -> Result<Self, Error> {
        if let Some(at) = text.bytes().position(|b| b < b' ' && !matches!(b, b'\t' | b'\n' | b'\r')) {
            let line = text[..at].matches('\n').count() + 1;
            return Err(Error::Yaml { message: "control characters are not allowed".to_owned(), line, column: 0 });
        }
        Ok(Cursor { rest: text, mark: SourcePosition { line: 1, column: 0, chars: 0 } })
    }

    pub fn peek(&self) -> char {
        self.rest.chars().next().unwrap_or(END)
    }

    pub fn peek_at(&self, ahead: usize) -> char {
        self.rest.chars().nth(ahead).unwrap_or(END)
    }

    /// Takes one character that is not a line break.
    pub fn take(&mut self) -> char {
        let mut chars = self.rest.chars();
        let c = chars.next().unwrap_or(END);
        self.rest = chars.as_str();
        self.mark.column += 1;
        self.mark.chars += 1;
        c
    }

    /// Takes characters of this line for as long as `keep` accepts the next one.
    pub fn take_while(&mut self, keep: impl Fn(char) -> bool) -> &'t str {
        let start = self.rest;
        while !ends_line(self.peek()) && keep(self.peek()) {
            self.take();
        }
        &start[..start.len() - self.rest.len()]
    }

    /// Consumes a line break and returns it as `\n`. Unicode's line and paragraph separators are returned unchanged.
    pub fn take_break(&mut self) -> Option<char> {
        if !is_line_break(self.peek()) {
            return None;
        }
        if self.rest.starts_with("\r\n") {
            self.take();
        }
        let c = self.take();
        self.mark.line += 1;
        self.mark.column = 0;
        Some(if matches!(c, '\u{2028}' | '\u{2029}') { c } else { '\n' })
    }

    /// Skips the rest of the line if it has only blanks or a comment. Returns false if it has anything else.
    pub fn skip_blank_line_end(&mut self) -> bool {
        let mut ahead = self.clone();
        ahead.take_while(is_blank);
        if ahead.peek() == '#' {
            ahead.take_while(|_| true);
        }
        let empty = ends_line(ahead.peek());
        if empty {
            *self = ahead;
        }
        empty
    }

    /// Whether `---` or `...` is next.
    pub fn at_document_marker(&self) -> bool {
        self.mark.column == 0
            && (self.rest.starts_with("---") || self.rest.starts_with("..."))
            && ends_word(self.peek_at(3))
    }
}
