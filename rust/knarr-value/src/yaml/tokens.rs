//! Splits YAML text into tokens. Indentation becomes tokens too, so that the grammar in `tree` needs no columns:
//!
//! ```text
//!   a:          BlockMapping Key Scalar(a) Value
//!     - b       BlockSequence Item Scalar(b) BlockEnd
//!   c: [d]      Key Scalar(c) Value Open([) Scalar(d) Close(]) BlockEnd End
//! ```
//!
//! Only the colon shows that `a` is a key. So a token that may begin a key waits in a queue until its line ends, and
//! the colon inserts `Key` in front of it.

use std::collections::VecDeque;

use super::cursor::{Cursor, END, SourcePosition, ends_word, is_blank, is_flow_indicator};
use super::scalars;
use crate::{Error, Str};

/// The maximum length in characters of a key that is not introduced by `?` (YAML 1.1, 4.6.2).
const KEY_CHARS_MAX: usize = 1024;
const NO_TOKEN: &str = "found character that cannot start any token";
const NO_COLON: &str = "could not find expected ':'";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Token<'t> {
    /// The rest of a line that begins with `%`.
    Directive(&'t str),
    DocumentStart,
    DocumentEnd,
    BlockSequence,
    BlockMapping,
    BlockEnd,
    Open(char),
    Close(char),
    Comma,
    Item,
    Key,
    Value,
    Anchor(&'t str),
    Alias(&'t str),
    /// A tag, without its first `!`.
    Tag(&'t str),
    Scalar {
        text: Str,
        plain: bool,
    },
    End,
}

struct QueuedToken<'t> {
    token: Token<'t>,
    mark: SourcePosition,
    may_be_key: bool,
}

/// A token that begins a key if a colon follows in its line.
#[derive(Clone, Copy)]
struct KeyCandidate {
    /// The token's index in the stream.
    number: usize,
    mark: SourcePosition,
    /// The token is in the column of a block collection, so it must be a key.
    required: bool,
}

pub(super) struct Tokenizer<'t> {
    cursor: Cursor<'t>,
    queue: VecDeque<QueuedToken<'t>>,
    taken: usize,
    /// The columns of the open block collections.
    indents: Vec<usize>,
    candidate: Option<KeyCandidate>,
    /// For each open flow collection, the key candidate that was pending when the collection began.
    outer: Vec<Option<KeyCandidate>>,
    key_allowed: bool,
    /// The last token opened a flow collection, or was a comma or a colon.
    before_node: bool,
}

impl<'t> Tokenizer<'t> {
    pub fn new(text: &'t str) -> Result<Self, Error> {
        Ok(Tokenizer {
            cursor: Cursor::new(text)?,
            queue: VecDeque::new(),
            taken: 0,
            indents: Vec::new(),
            candidate: None,
            outer: Vec::new(),
            key_allowed: true,
            before_node: false,
        })
    }

    pub fn peek(&mut self) -> Result<(&Token<'t>, SourcePosition), Error> {
        while self.queue.front().is_none_or(|next| next.may_be_key && self.is_within_key_range(next.mark)) {
            self.scan()?;
        }
        let outermost = self.outer.first().unwrap_or(&self.candidate);
        if let Some(key) = outermost.filter(|key| key.required && key.number == self.taken) {
            return Err(key.mark.error(NO_COLON));
        }
        Ok((&self.queue[0].token, self.queue[0].mark))
    }

    pub fn take(&mut self) -> Result<(Token<'t>, SourcePosition), Error> {
        let mark = self.peek()?.1;
        self.taken += 1;
        Ok((self.queue.pop_front().map_or(Token::End, |next| next.token), mark))
    }

    /// Takes the next token if it is `token`.
    pub fn take_if(&mut self, token: &Token<'_>) -> Result<Option<SourcePosition>, Error> {
        if self.peek()?.0 == token { Ok(Some(self.take()?.1)) } else { Ok(None) }
    }

    fn in_flow(&self) -> bool {
        !self.outer.is_empty()
    }

    /// Whether a colon here could belong to a key that begins at `mark`.
    fn is_within_key_range(&self, mark: SourcePosition) -> bool {
        mark.line == self.cursor.mark.line && self.cursor.mark.chars <= mark.chars + KEY_CHARS_MAX
    }

    fn push(&mut self, token: Token<'t>, mark: SourcePosition) {
        self.before_node = matches!(token, Token::Open(_) | Token::Comma | Token::Value);
        self.queue.push_back(QueuedToken { token, mark, may_be_key: false });
    }

    /// Queues the next token, preceded by any block tokens that its indentation implies.
    fn scan(&mut self) -> Result<(), Error> {
        self.skip_space()?;
        let mark = self.cursor.mark;
        self.close_blocks(mark.column + 1);
        let (c, next) = (self.cursor.peek(), self.cursor.peek_at(1));
        if c == END || (c == '%' && mark.column == 0) || self.cursor.at_document_marker() {
            return self.scan_document_boundary(c);
        }
        // Read `::1` in `[::1]` and `?b` in `{a: ?b}` as text, like YAML 1.2. go-yaml rejects both.
        let is_text = self.before_node && !is_flow_indicator(next);
        let follows_colon = is_text && !self.key_allowed;
        let (token, key_allowed) = match c {
            ']' | '}' => (Token::Close(c), false),
            ',' => (Token::Comma, true),
            '-' if ends_word(next) => {
                self.open_block(Token::BlockSequence, "block sequence entries")?;
                (Token::Item, true)
            }
            '?' if ends_word(next) || (self.in_flow() && !follows_colon) => {
                self.open_block(Token::BlockMapping, "mapping keys")?;
                (Token::Key, !self.in_flow())
            }
            ':' if ends_word(next) || (self.in_flow() && !is_text) => {
                let has_key = self.confirm_key();
                if !has_key {
                    self.drop_key_candidate()?;
                    self.open_block(Token::BlockMapping, "mapping values")?;
                }
                (Token::Value, !has_key && !self.in_flow())
            }
            '|' | '>' if !self.in_flow() => {
                self.drop_key_candidate()?;
                let text = scalars::read_block_scalar(&mut self.cursor, self.indents.last().copied())?;
                self.key_allowed = true;
                self.push(Token::Scalar { text, plain: false }, mark);
                return Ok(());
            }
            '|' | '>' | '%' | '@' | '`' => return Err(mark.error(NO_TOKEN)),
            _ => return self.scan_node(c),
        };
        self.drop_key_candidate()?;
        if matches!(token, Token::Close(_)) {
            self.candidate = self.outer.pop().flatten();
        }
        self.cursor.take();
        self.key_allowed = key_allowed;
        self.push(token, mark);
        Ok(())
    }

    fn scan_document_boundary(&mut self, c: char) -> Result<(), Error> {
        let mut mark = self.cursor.mark;
        self.close_blocks(0);
        self.drop_key_candidate()?;
        self.key_allowed = false;
        let token = match c {
            END => {
                // After an unclosed flow collection, tokens may still wait for a colon. No colon can follow now, so
                // release those tokens.
                self.queue.iter_mut().for_each(|queued| queued.may_be_key = false);
                // Place the end of the input on the last line, so that an error does not name the line after it.
                mark.line -= usize::from(mark.column == 0 && mark.line > 1);
                Token::End
            }
            '%' => Token::Directive(&self.cursor.take_while(|_| true)[1..]),
            _ if self.cursor.take_while(|each| each == c) == "---" => Token::DocumentStart,
            _ => Token::DocumentEnd,
        };
        self.push(token, mark);
        Ok(())
    }

    /// Scans a token that starts a node, and records it as a key candidate if a key is allowed here.
    fn scan_node(&mut self, c: char) -> Result<(), Error> {
        let mark = self.cursor.mark;
        let may_be_key = std::mem::take(&mut self.key_allowed);
        if may_be_key {
            self.drop_key_candidate()?;
            let required = !self.in_flow() && self.indents.last() == Some(&mark.column);
            self.candidate = Some(KeyCandidate { number: self.taken + self.queue.len(), mark, required });
        }
        let token = match c {
            '[' | '{' => {
                self.outer.push(self.candidate.take());
                self.key_allowed = true;
                Token::Open(self.cursor.take())
            }
            '&' => Token::Anchor(self.scan_anchor_name()?),
            '*' => Token::Alias(self.scan_anchor_name()?),
            '!' => Token::Tag(self.scan_tag()?),
            '\'' | '"' => Token::Scalar { text: scalars::read_quoted_scalar(&mut self.cursor)?, plain: false },
            _ => {
                let (parent, in_flow) = (self.indents.last().copied(), self.in_flow());
                let (text, ended_line) = scalars::read_plain_scalar(&mut self.cursor, parent, in_flow)?;
                self.key_allowed = ended_line;
                Token::Scalar { text, plain: true }
            }
        };
        self.before_node = matches!(token, Token::Open(_));
        self.queue.push_back(QueuedToken { token, mark, may_be_key });
        Ok(())
    }

    /// Scans the name after `&` or `*`. If go-yaml would reject the name, the rules of YAML 1.2 apply instead.
    fn scan_anchor_name(&mut self) -> Result<&'t str, Error> {
        self.cursor.take();
        let start = self.cursor.clone();
        let mut name = self.cursor.take_while(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-'));
        if name.is_empty() || !"?:%@`".contains(self.cursor.peek()) {
            self.cursor = start;
            name = self.cursor.take_while(|c| !is_blank(c) && !is_flow_indicator(c));
        }
        if name.is_empty() || matches!(self.cursor.peek(), '[' | '{') {
            return Err(self.cursor.mark.error("did not find expected alphabetic or numeric character"));
        }
        Ok(name)
    }

    fn scan_tag(&mut self) -> Result<&'t str, Error> {
        self.cursor.take();
        let brackets = if self.cursor.peek() == '<' { "<>" } else { "" };
        let in_uri = |c: char| c.is_ascii_alphanumeric() || "-_;/?:@&=+$,.!~*'()[]%".contains(c);
        let tag = self.cursor.take_while(|c| in_uri(c) || brackets.contains(c));
        if !ends_word(self.cursor.peek()) {
            return Err(self.cursor.mark.error("did not find expected whitespace or line break"));
        }
        Ok(tag)
    }

    /// Skips blanks, comments and line breaks. A tab may separate tokens, but may not indent.
    fn skip_space(&mut self) -> Result<(), Error> {
        loop {
            if self.cursor.mark.column == 0 && self.indents.is_empty() {
                self.cursor.rest = self.cursor.rest.trim_start_matches('\u{feff}');
            }
            if !self.cursor.skip_blank_line_end() {
                break;
            }
            if self.cursor.take_break().is_none() {
                return Ok(());
            }
            self.key_allowed |= !self.in_flow();
        }
        self.cursor.take_while(|c| c == ' ');
        if self.cursor.peek() == '\t' && self.key_allowed && !self.in_flow() {
            if self.indents.last() >= Some(&self.cursor.mark.column) {
                return Err(self.cursor.mark.error(NO_TOKEN));
            }
            self.key_allowed = false;
        }
        self.cursor.take_while(is_blank);
        Ok(())
    }

    /// Called at a colon: turns the key candidate into a key. Returns false if there is no valid candidate.
    fn confirm_key(&mut self) -> bool {
        let Some(key) = self.candidate.filter(|key| self.is_within_key_range(key.mark) && key.number >= self.taken)
        else {
            return false;
        };
        self.candidate = None;
        let at = key.number - self.taken;
        self.queue[at].may_be_key = false;
        self.queue.insert(at, QueuedToken { token: Token::Key, mark: key.mark, may_be_key: false });
        if self.push_indent_if_deeper(key.mark.column) {
            self.queue.insert(at, QueuedToken { token: Token::BlockMapping, mark: key.mark, may_be_key: false });
        }
        true
    }

    fn drop_key_candidate(&mut self) -> Result<(), Error> {
        let Some(key) = self.candidate.take() else { return Ok(()) };
        if key.required {
            return Err(key.mark.error(NO_COLON));
        }
        if let Some(queued) = key.number.checked_sub(self.taken).and_then(|at| self.queue.get_mut(at)) {
            queued.may_be_key = false;
        }
        Ok(())
    }

    /// Pushes `column` as a new indentation level if it is deeper than the current level. Returns true if so.
    fn push_indent_if_deeper(&mut self, column: usize) -> bool {
        let deeper = !self.in_flow() && self.indents.last() < Some(&column);
        if deeper {
            self.indents.push(column);
        }
        deeper
    }

    /// Opens a block collection at `-`, `?` or `:` if the indentation has increased.
    fn open_block(&mut self, token: Token<'t>, what: &str) -> Result<(), Error> {
        let mark = self.cursor.mark;
        if !self.in_flow() && !self.key_allowed {
            return Err(mark.error(format!("{what} are not allowed in this context")));
        }
        if self.push_indent_if_deeper(mark.column) {
            self.push(token, mark);
        }
        Ok(())
    }

    /// Closes all block collections that are indented by `column` or more.
    fn close_blocks(&mut self, column: usize) {
        while !self.in_flow() && self.indents.last() >= Some(&column) {
            self.indents.pop();
            self.push(Token::BlockEnd, self.cursor.mark);
        }
    }
}
