//! The lexer. Its error messages are those of ANTLR, which generates Kubernetes' parser.

use crate::syntax::issues::Issue;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenKind {
    /// An operator, bracket or keyword.
    Symbol(&'static str),
    Float,
    Int,
    Uint,
    Str,
    Bytes,
    Ident,
    /// A name in backticks.
    Escaped,
    End,
}

/// A token with its source offsets in code points.
#[derive(Clone, Copy, Debug)]
pub struct Token {
    pub kind: TokenKind,
    pub start: usize,
    pub end: usize,
}

/// Operators and punctuation. `<=` comes before `<`, and so on, so that the longest symbol matches.
const SYMBOLS: [&str; 24] = [
    "==", "!=", "<=", ">=", "&&", "||", "<", ">", "[", "]", "{", "}", "(", ")", ".", ",", "-", "!", "?", ":", "+", "*",
    "/", "%",
];
const KEYWORDS: [&str; 4] = ["in", "true", "false", "null"];

struct Lexer<'a> {
    text: &'a [char],
    at: usize,
}

/// Splits the text into tokens, the last of which is [`TokenKind::End`].
pub fn tokenize(text: &[char], issues: &mut Vec<Issue>) -> Vec<Token> {
    let mut lexer = Lexer { text, at: 0 };
    let mut tokens = Vec::new();
    while lexer.skip_blank() {
        let start = lexer.at;
        match lexer.scan_token() {
            Ok((kind, end)) => {
                tokens.push(Token { kind, start, end });
                lexer.at = end;
            }
            Err(stop) => {
                // The offending character is included in the message and skipped.
                let rest: String = text[start..text.len().min(stop + 1)].iter().collect();
                let shown = rest.replace('\n', "\\n").replace('\t', "\\t").replace('\r', "\\r");
                issues.push(Issue::new(start as u32, format!("Syntax error: token recognition error at: '{shown}'")));
                lexer.at = stop + 1;
            }
        }
    }
    tokens.push(Token { kind: TokenKind::End, start: text.len(), end: text.len() });
    tokens
}

impl Lexer<'_> {
    fn peek(&self, at: usize) -> char {
        self.text.get(at).copied().unwrap_or('\0')
    }

    fn scan_while(&self, from: usize, accept: impl Fn(char) -> bool) -> usize {
        from + self.text.get(from..).unwrap_or(&[]).iter().take_while(|c| accept(**c)).count()
    }

    /// Skips whitespace and comments. Returns false at the end of the text.
    fn skip_blank(&mut self) -> bool {
        loop {
            self.at = self.scan_while(self.at, |c| matches!(c, ' ' | '\t' | '\r' | '\n' | '\u{c}'));
            if self.peek(self.at) != '/' || self.peek(self.at + 1) != '/' {
                return self.at < self.text.len();
            }
            self.at = self.scan_while(self.at, |c| c != '\n');
        }
    }

    /// Returns the kind and end of the next token, or the offset of the offending character.
    fn scan_token(&self) -> Result<(TokenKind, usize), usize> {
        let (first, next) = (self.peek(self.at), self.peek(self.at + 1));
        if first.is_ascii_digit() || (first == '.' && next.is_ascii_digit()) {
            return Ok(self.scan_number());
        }
        let (bytes, quoted) = match first {
            'b' | 'B' => (true, self.at + 1),
            _ => (false, self.at),
        };
        let raw = matches!(self.peek(quoted), 'r' | 'R');
        if matches!(self.peek(quoted + usize::from(raw)), '"' | '\'') {
            match self.scan_string(quoted + usize::from(raw), raw) {
                Ok(end) => return Ok((if bytes { TokenKind::Bytes } else { TokenKind::Str }, end)),
                Err(stop) if !first.is_ascii_alphabetic() => return Err(stop),
                Err(_) => {}
            }
        }
        if first.is_ascii_alphabetic() || first == '_' {
            let end = self.scan_while(self.at, |c| c.is_ascii_alphanumeric() || c == '_');
            let word: String = self.text[self.at..end].iter().collect();
            let keyword = KEYWORDS.iter().find(|k| **k == word);
            return Ok((keyword.map_or(TokenKind::Ident, |k| TokenKind::Symbol(k)), end));
        }
        if first == '`' {
            let end =
                self.scan_while(self.at + 1, |c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-' | '/' | ' '));
            return if end > self.at + 1 && self.peek(end) == '`' {
                Ok((TokenKind::Escaped, end + 1))
            } else {
                Err(end)
            };
        }
        let sign = SYMBOLS.iter().find(|sign| {
            sign.chars().enumerate().all(|(i, c)| self.peek(self.at + i) == c && self.at + i < self.text.len())
        });
        match sign {
            Some(sign) => Ok((TokenKind::Symbol(sign), self.at + sign.len())),
            // After a single `=`, `&` or `|`, the offending character is the next one.
            None => Err(self.at + usize::from(matches!(first, '=' | '&' | '|'))),
        }
    }

    fn scan_number(&self) -> (TokenKind, usize) {
        let digits = |from| self.scan_while(from, |c| c.is_ascii_digit());
        let suffixed = |end| match self.peek(end) {
            'u' | 'U' => (TokenKind::Uint, end + 1),
            _ => (TokenKind::Int, end),
        };
        if self.peek(self.at) == '0' && self.peek(self.at + 1) == 'x' {
            let end = self.scan_while(self.at + 2, |c| c.is_ascii_hexdigit());
            if end > self.at + 2 {
                return suffixed(end);
            }
        }
        let mut end = digits(self.at);
        let mut float = false;
        if self.peek(end) == '.' && self.peek(end + 1).is_ascii_digit() {
            end = digits(end + 1);
            float = true;
        }
        if matches!(self.peek(end), 'e' | 'E') {
            let sign = usize::from(matches!(self.peek(end + 1), '+' | '-'));
            if self.peek(end + 1 + sign).is_ascii_digit() {
                return (TokenKind::Float, digits(end + 1 + sign));
            }
        }
        if float { (TokenKind::Float, end) } else { suffixed(end) }
    }

    /// Returns the end of the string whose opening quote is at `from`, or the offset of the error.
    fn scan_string(&self, from: usize, raw: bool) -> Result<usize, usize> {
        let quote = self.peek(from);
        let triple = |at| (0..3).all(|i| self.peek(at + i) == quote);
        if triple(from) {
            let mut at = from + 3;
            while at < self.text.len() {
                if triple(at) {
                    return Ok(at + 3);
                }
                match self.skip_string_char(at, raw) {
                    Ok(next) => at = next,
                    Err(_) => break,
                }
            }
            // An unclosed triple quote is read as an empty string followed by another token.
            return Ok(from + 2);
        }
        let mut at = from + 1;
        while at < self.text.len() {
            match self.peek(at) {
                c if c == quote => return Ok(at + 1),
                '\n' | '\r' => return Err(at),
                _ => at = self.skip_string_char(at, raw)?,
            }
        }
        Err(at)
    }

    /// Skips one character or escape sequence of a string.
    fn skip_string_char(&self, at: usize, raw: bool) -> Result<usize, usize> {
        if raw || self.peek(at) != '\\' {
            return Ok(at + 1);
        }
        let expect = |from: usize, n: usize, accept: fn(char) -> bool| {
            let end = self.scan_while(from, accept).min(from + n);
            if end == from + n { Ok(end) } else { Err(end) }
        };
        match self.peek(at + 1) {
            'a' | 'b' | 'f' | 'n' | 'r' | 't' | 'v' | '"' | '\'' | '\\' | '?' | '`' => Ok(at + 2),
            'x' | 'X' => expect(at + 2, 2, |c| c.is_ascii_hexdigit()),
            'u' => expect(at + 2, 4, |c| c.is_ascii_hexdigit()),
            'U' => expect(at + 2, 8, |c| c.is_ascii_hexdigit()),
            '0'..='3' => expect(at + 2, 2, |c| matches!(c, '0'..='7')),
            _ => Err(at + 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> (Vec<String>, Vec<String>) {
        let text: Vec<char> = text.chars().collect();
        let mut issues = Vec::new();
        let tokens = tokenize(&text, &mut issues);
        let shown = tokens.iter().map(|t| text[t.start..t.end].iter().collect()).collect();
        (shown, issues.into_iter().map(|i| i.message).collect())
    }

    #[test]
    fn the_longest_token_wins() {
        for (text, expected) in [
            ("a<=b", vec!["a", "<=", "b", ""]),
            ("1.5e3.x", vec!["1.5e3", ".", "x", ""]),
            ("1.x 0xfu 5U", vec!["1", ".", "x", "0xfu", "5U", ""]),
            (r#"b"a" r'\' br"x""#, vec![r#"b"a""#, r"r'\'", r#"br"x""#, ""]),
            (r#"'''a'b''' "" r"#, vec!["'''a'b'''", "\"\"", "r", ""]),
            ("a // b\n c", vec!["a", "c", ""]),
            ("x.`a-b/c`", vec!["x", ".", "`a-b/c`", ""]),
        ] {
            assert_eq!(read(text), (expected.into_iter().map(String::from).collect(), vec![]), "{text}");
        }
    }

    #[test]
    fn an_invalid_token_is_reported() {
        for (text, expected) in [
            ("a = 3", "'= '"),
            ("a & b", "'& '"),
            ("'abc", "''abc'"),
            (r"'a\dx", r"''a\d'"),
            ("a # b", "'#'"),
            ("'a\nb", r"''a\n'"),
        ] {
            let expected = format!("Syntax error: token recognition error at: {expected}");
            assert_eq!(read(text).1, [expected], "{text}");
        }
    }
}
