//! Reads plain, quoted and block scalars. `parent` is always the column of the enclosing block collection.

use super::cursor::{Cursor, END, ends_word, is_blank, is_flow_indicator};
use crate::{Error, Str};

/// The line breaks between two pieces of a scalar.
#[derive(Default)]
struct LineBreaks {
    /// The break that ends the previous line of text.
    first: Option<char>,
    /// The breaks of the empty lines that follow.
    empty_lines: String,
}

impl LineBreaks {
    fn add(&mut self, line_break: char) {
        match self.first {
            None => self.first = Some(line_break),
            Some(_) => self.empty_lines.push(line_break),
        }
    }

    /// Applies YAML's line folding: a single break becomes a space, and n breaks become n - 1.
    fn fold_into(self, text: &mut Str) {
        match self.first {
            Some('\n') if self.empty_lines.is_empty() => text.push(' '),
            Some('\n') => text.push_str(&self.empty_lines),
            _ => self.append_to(text),
        }
    }

    fn append_to(self, text: &mut Str) {
        text.extend(self.first);
        text.push_str(&self.empty_lines);
    }
}

/// Reads an unquoted scalar and the whitespace after it. Also returns whether that whitespace has a line break.
pub(super) fn read_plain_scalar(
    cursor: &mut Cursor<'_>,
    parent: Option<usize>,
    in_flow: bool,
) -> Result<(Str, bool), Error> {
    let indent = parent.map_or(0, |column| column + 1);
    let (mut text, mut blanks, mut breaks) = (Str::default(), "", LineBreaks::default());
    while !cursor.at_document_marker() && cursor.peek() != '#' {
        let word = read_plain_word(cursor, in_flow);
        if word.is_empty() {
            break;
        }
        if breaks.first.is_none() {
            text.push_str(blanks);
        }
        std::mem::take(&mut breaks).fold_into(&mut text);
        text.push_str(word);
        blanks = cursor.take_while(is_blank);
        while let Some(line_break) = cursor.take_break() {
            breaks.add(line_break);
            cursor.take_while(|c| c == ' ');
            let (mark, is_tab) = (cursor.mark, cursor.peek() == '\t');
            cursor.take_while(is_blank);
            if is_tab && mark.column < indent && !in_flow && !cursor.clone().skip_blank_line_end() {
                return Err(mark.error("found a tab character that violates indentation"));
            }
        }
        if !in_flow && cursor.mark.column < indent {
            break;
        }
    }
    Ok((text, breaks.first.is_some()))
}

fn read_plain_word<'t>(cursor: &mut Cursor<'t>, in_flow: bool) -> &'t str {
    let start = cursor.rest;
    loop {
        let c = cursor.peek();
        if ends_word(c) || (c == ':' && ends_word(cursor.peek_at(1))) || (in_flow && is_flow_indicator(c)) {
            return &start[..start.len() - cursor.rest.len()];
        }
        cursor.take();
    }
}

/// Reads a scalar in single or double quotes. Its later lines need no indentation.
pub(super) fn read_quoted_scalar(cursor: &mut Cursor<'_>) -> Result<Str, Error> {
    let start = cursor.mark;
    let quote = cursor.take();
    let mut text = Str::default();
    loop {
        if cursor.at_document_marker() {
            return Err(cursor.mark.error("found unexpected document indicator"));
        }
        text.push_str(cursor.take_while(|c| c != quote && !is_blank(c) && (c != '\\' || quote == '\'')));
        match cursor.peek() {
            END => return Err(start.error("found unexpected end of stream")),
            c if c == quote => {
                cursor.take();
                if quote == '"' || cursor.peek() != '\'' {
                    return Ok(text);
                }
                text.push(cursor.take());
            }
            '\\' => {
                cursor.take();
                if cursor.take_break().is_some() {
                    read_breaks_in_quotes(cursor).append_to(&mut text);
                } else {
                    text.push(read_escape(cursor)?);
                }
            }
            _ => {
                let blanks = cursor.take_while(is_blank);
                let breaks = read_breaks_in_quotes(cursor);
                if breaks.first.is_none() {
                    text.push_str(blanks);
                }
                breaks.fold_into(&mut text);
            }
        }
    }
}

fn read_breaks_in_quotes(cursor: &mut Cursor<'_>) -> LineBreaks {
    let mut breaks = LineBreaks::default();
    loop {
        cursor.take_while(is_blank);
        let Some(line_break) = cursor.take_break() else { return breaks };
        breaks.add(line_break);
    }
}

/// Reads what follows a backslash. JSON's `\/` and surrogate pairs are accepted too.
fn read_escape(cursor: &mut Cursor<'_>) -> Result<char, Error> {
    let start = cursor.mark;
    let code = match cursor.take() {
        c @ (' ' | '\t' | '"' | '\'' | '\\' | '/') => c.into(),
        '0' => 0,
        'a' => 7,
        'b' => 8,
        't' => 9,
        'n' => 10,
        'v' => 11,
        'f' => 12,
        'r' => 13,
        'e' => 27,
        'N' => 0x85,
        '_' => 0xa0,
        'L' => 0x2028,
        'P' => 0x2029,
        'x' => read_hex(cursor, 2)?,
        'U' => read_hex(cursor, 8)?,
        'u' => match read_hex(cursor, 4)? {
            high @ 0xd800..0xdc00 if cursor.rest.starts_with("\\u") => {
                cursor.take();
                cursor.take();
                match read_hex(cursor, 4)? {
                    low @ 0xdc00..0xe000 => 0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00),
                    _ => high,
                }
            }
            code => code,
        },
        _ => return Err(start.error("found unknown escape character")),
    };
    char::from_u32(code).ok_or_else(|| start.error("found invalid Unicode character escape code"))
}

fn read_hex(cursor: &mut Cursor<'_>, digits: usize) -> Result<u32, Error> {
    let start = cursor.mark;
    let code = (0..digits).try_fold(0, |code, _| Some(code << 4 | cursor.take().to_digit(16)?));
    // The typo "hexdecimal" matches go-yaml's message.
    code.ok_or_else(|| start.error("did not find expected hexdecimal number"))
}

/// Reads a scalar that begins with `|` or `>`.
pub(super) fn read_block_scalar(cursor: &mut Cursor<'_>, parent: Option<usize>) -> Result<Str, Error> {
    let folded = cursor.take() == '>';
    let (mut chomping, mut indent) = (None, None);
    loop {
        match cursor.peek() {
            '+' | '-' if chomping.is_none() => chomping = Some(cursor.take()),
            '0' if indent.is_none() => return Err(cursor.mark.error("found an indentation indicator equal to 0")),
            '1'..='9' if indent.is_none() => {
                indent = cursor.take().to_digit(10).map(|more| parent.unwrap_or(0) + more as usize);
            }
            _ => break,
        }
    }
    if !cursor.skip_blank_line_end() {
        return Err(cursor.mark.error("did not find expected comment or line break"));
    }
    cursor.take_break();

    let mut breaks = LineBreaks::default();
    let deepest = skip_indentation(cursor, indent.unwrap_or(usize::MAX), &mut breaks);
    let indent = indent.unwrap_or_else(|| deepest.max(parent.unwrap_or(0) + 1));
    let (mut text, mut last_folds) = (Str::default(), false);
    while cursor.mark.column == indent && cursor.peek() != END {
        let folds = folded && !is_blank(cursor.peek());
        if folds && last_folds {
            breaks.fold_into(&mut text);
        } else {
            breaks.append_to(&mut text);
        }
        last_folds = folds;
        text.push_str(cursor.take_while(|_| true));
        breaks = LineBreaks { first: cursor.take_break(), empty_lines: String::new() };
        skip_indentation(cursor, indent, &mut breaks);
    }
    if cursor.peek() == '\t' {
        return Err(cursor.mark.error("found a tab character where an indentation space is expected"));
    }
    match chomping {
        Some('+') => breaks.append_to(&mut text),
        Some(_) => {}
        None => text.extend(breaks.first),
    }
    Ok(text)
}

/// Skips empty lines and up to `indent` spaces of the next line. Returns the deepest indentation skipped.
fn skip_indentation(cursor: &mut Cursor<'_>, indent: usize, breaks: &mut LineBreaks) -> usize {
    let mut deepest = 0;
    loop {
        while cursor.mark.column < indent && cursor.peek() == ' ' {
            cursor.take();
        }
        deepest = deepest.max(cursor.mark.column);
        let Some(line_break) = cursor.take_break() else { return deepest };
        breaks.empty_lines.push(line_break);
    }
}
