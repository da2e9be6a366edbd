//! Writes JSON values as YAML, with the same output as go-yaml v2.

use super::read::resolve_plain_scalar;
use crate::Value;
use std::cmp::Ordering;

/// The preferred line width.
const WIDTH: usize = 80;
/// Keys with more bytes than this are written after `? `, because parsers limit their lookahead for the colon.
const SIMPLE_KEY_BYTES_MAX: usize = 128;
/// How far a key is read beyond the end of a shorter one, to compare their numbers. These overflow after 19 digits.
const DIGITS_COMPARED_MAX: usize = 64;

pub(super) fn write_document(value: &Value, out: &mut String) {
    match value {
        Value::Map(m) if !m.is_empty() => write_map(m, 0, out),
        Value::List(l) if !l.is_empty() => write_list(l, 0, out),
        other => {
            write_scalar(other, 2, out);
            out.push('\n');
        }
    }
}

fn write_spaces(out: &mut String, n: usize) {
    out.extend(std::iter::repeat_n(' ', n));
}

/// Writes a map's entries, indented to `column`. After `- `, the first entry continues the current line.
fn write_map(m: &crate::Map, column: usize, out: &mut String) {
    let mut entries: Vec<_> = m.iter().collect();
    merge_sort(&mut entries, &|a, b| compare_keys(a.0, b.0));
    for (i, (key, value)) in entries.into_iter().enumerate() {
        if i > 0 || out.is_empty() || out.ends_with('\n') {
            write_spaces(out, column);
        }
        if key.len() > SIMPLE_KEY_BYTES_MAX {
            out.push_str("? ");
            write_string(key, column + 2, false, out);
            out.push('\n');
            write_spaces(out, column);
            out.push_str(": ");
            write_after_indicator(value, column + 2, out);
            continue;
        }
        write_string(key, column, true, out);
        out.push(':');
        match value {
            Value::Map(inner) if !inner.is_empty() => {
                out.push('\n');
                write_map(inner, column + 2, out);
            }
            // Lists start at their key's column.
            Value::List(items) if !items.is_empty() => {
                out.push('\n');
                write_list(items, column, out);
            }
            other => {
                out.push(' ');
                write_scalar(other, column + 2, out);
                out.push('\n');
            }
        }
    }
}

fn write_list(items: &[Value], column: usize, out: &mut String) {
    for (i, item) in items.iter().enumerate() {
        if i > 0 || out.is_empty() || out.ends_with('\n') {
            write_spaces(out, column);
        }
        out.push_str("- ");
        write_after_indicator(item, column + 2, out);
    }
}

/// Writes a value that begins in the current line, at `column`.
fn write_after_indicator(value: &Value, column: usize, out: &mut String) {
    match value {
        Value::Map(inner) if !inner.is_empty() => write_map(inner, column, out),
        Value::List(inner) if !inner.is_empty() => write_list(inner, column, out),
        other => {
            write_scalar(other, column, out);
            out.push('\n');
        }
    }
}

fn write_scalar(value: &Value, indent: usize, out: &mut String) {
    match value {
        Value::Str(s) => write_string(s, indent, false, out),
        Value::Map(_) => out.push_str("{}"),
        Value::List(_) => out.push_str("[]"),
        Value::Float(f) => out.push_str(&format_float(*f)),
        other => out.push_str(&other.to_string()),
    }
}

/// Formats a float like Go's strconv.FormatFloat(f, 'g', -1, 64).
fn format_float(f: f64) -> String {
    let shown = format!("{f:e}");
    let Some((mantissa, exponent)) = shown.split_once('e') else { return shown };
    match exponent.parse::<i32>() {
        Ok(e) if !(-4..6).contains(&e) => format!("{mantissa}e{}{:02}", if e < 0 { '-' } else { '+' }, e.abs()),
        _ => format!("{f}"),
    }
}

/// A merge sort that tolerates a non-transitive order. [`compare_keys`] has cycles, such as `1a` < `2` < `12` < `1a`,
/// and the standard library's sort panics on them.
fn merge_sort<T: Copy>(items: &mut [T], order: &impl Fn(&T, &T) -> Ordering) {
    if items.len() < 2 {
        return;
    }
    let (left, right) = items.split_at_mut(items.len() / 2);
    merge_sort(left, order);
    merge_sort(right, order);
    let (mut left, mut right) = (&*left, &*right);
    let mut merged = Vec::with_capacity(left.len() + right.len());
    while let (Some(a), Some(b)) = (left.first(), right.first()) {
        let side = if order(a, b).is_le() { &mut left } else { &mut right };
        merged.extend(side.split_off_first());
    }
    merged.extend(left.iter().chain(right));
    items.copy_from_slice(&merged);
}

/// Orders keys like go-yaml: letters sort after digits and punctuation, and runs of digits sort numerically.
fn compare_keys(a: &str, b: &str) -> Ordering {
    // A sort may compare one long key with all others, so look only at the part that can decide.
    let decisive = a.len().min(b.len()) + DIGITS_COMPARED_MAX;
    let [ar, br]: [Vec<char>; 2] = [a, b].map(|key| key.chars().take(decisive).collect());
    for i in 0..ar.len().min(br.len()) {
        if ar[i] == br[i] {
            continue;
        }
        let (al, bl) = (ar[i].is_alphabetic(), br[i].is_alphabetic());
        if al && bl {
            return ar[i].cmp(&br[i]);
        }
        if al || bl {
            return if bl { Ordering::Less } else { Ordering::Greater };
        }
        let (mut an, mut bn) = (0i64, 0i64);
        if ar[i] == '0' || br[i] == '0' {
            let before = ar[..i].iter().rev().take_while(|c| c.is_ascii_digit());
            if before.into_iter().any(|c| *c != '0') {
                (an, bn) = (1, 1);
            }
        }
        let run = |r: &[char], n: &mut i64| {
            let digits = r[i..].iter().map_while(|c| c.to_digit(10));
            let mut count = 0;
            for d in digits {
                *n = n.wrapping_mul(10).wrapping_add(i64::from(d));
                count += 1;
            }
            count
        };
        let (ai, bi): (i32, i32) = (run(&ar, &mut an), run(&br, &mut bn));
        return an.cmp(&bn).then(ai.cmp(&bi)).then(ar[i].cmp(&br[i]));
    }
    ar.len().cmp(&br.len())
}

/// Whether older parsers read this as a base-60 number: go-yaml's `[-+]?[0-9][0-9_]*(?::[0-5]?[0-9])+(?:\.[0-9_]*)?`.
fn is_base60(s: &str) -> bool {
    let s = s.trim_prefix(['+', '-']);
    let mut parts = s.split(':');
    let first = parts.next().unwrap_or("");
    let head =
        first.starts_with(|c: char| c.is_ascii_digit()) && first.bytes().all(|b| b.is_ascii_digit() || b == b'_');
    let rest: Vec<&str> = parts.collect();
    let sixty = |p: &str| match p.as_bytes() {
        [d] => d.is_ascii_digit(),
        [t, d] => (b'0'..=b'5').contains(t) && d.is_ascii_digit(),
        _ => false,
    };
    let Some((last, middle)) = rest.split_last() else { return false };
    let (whole, fraction) = last.split_once('.').unwrap_or((last, ""));
    head && middle.iter().all(|p| sixty(p)) && sixty(whole) && fraction.bytes().all(|b| b.is_ascii_digit() || b == b'_')
}

/// Whether the string looks like a date or timestamp, which go-yaml writes in quotes.
fn is_timestamp(s: &str) -> bool {
    let b = s.as_bytes();
    if b.len() < 8 || !b[..4].iter().all(u8::is_ascii_digit) || b[4] != b'-' {
        return false;
    }
    let part = |s: &str| matches!(s.len(), 1 | 2) && s.bytes().all(|b| b.is_ascii_digit());
    let (date, time) = match s.find(['T', 't', ' ']) {
        Some(at) => (&s[..at], Some((s.as_bytes()[at], &s[at + 1..]))),
        None => (s, None),
    };
    let date: Vec<&str> = date.split('-').collect();
    if date.len() != 3 || !part(date[1]) || !part(date[2]) {
        return false;
    }
    let Some((separator, time)) = time else { return true };
    // A time zone is required if `T` separates date and time, and forbidden if a space does.
    let zone = time.find(['Z', '+', '-']);
    let clock = &time[..zone.unwrap_or(time.len())];
    let (clock, fraction) = clock.split_once('.').unwrap_or((clock, "0"));
    let clock: Vec<&str> = clock.split(':').collect();
    let digits = fraction.bytes().all(|b| b.is_ascii_digit()) && !fraction.is_empty();
    clock.len() == 3 && clock.iter().all(|p| part(p)) && digits && (separator == b' ') == zone.is_none()
}

/// The characters that go-yaml's emitter considers printable: only the basic plane, no tab.
fn is_printable(c: char) -> bool {
    matches!(c, ' '..='~' | '\u{a0}'..='\u{2027}' | '\u{202a}'..='\u{d7ff}' | '\u{e000}'..='\u{fefe}' | '\u{ff00}'..='\u{fffd}')
}

/// Whether go-yaml would allow each style for this string in block context: (plain, single-quoted, literal).
fn allowed_styles(s: &str) -> (bool, bool, bool) {
    let chars: Vec<char> = s.chars().collect();
    let mut plain = !(s.is_empty() || s.starts_with("---") || s.starts_with("..."));
    let (mut single, mut literal) = (true, true);
    let mut after_blank = true;
    for (i, &c) in chars.iter().enumerate() {
        let before_blank = chars.get(i + 1).is_none_or(|c| matches!(c, ' ' | '\t' | '\n' | '\r'));
        let indicator = match c {
            '#' | ',' | '[' | ']' | '{' | '}' | '&' | '*' | '!' | '|' | '>' | '\'' | '"' | '%' | '@' | '`'
                if i == 0 =>
            {
                true
            }
            '?' | ':' | '-' if i == 0 => before_blank,
            ':' => before_blank,
            '#' => after_blank,
            _ => false,
        };
        plain &= !indicator;
        if c == '\n' {
            plain = false;
            // Single quotes lose spaces next to a line break. A literal block allows no space before a break.
            single &= !(i > 0 && chars[i - 1] == ' ') && chars.get(i + 1) != Some(&' ');
            literal &= !(i > 0 && chars[i - 1] == ' ');
        } else if !is_printable(c) {
            (plain, single, literal) = (false, false, false);
        }
        after_blank = matches!(c, ' ' | '\t' | '\n' | '\r');
    }
    if s.starts_with([' ', '\n']) || s.ends_with([' ', '\n']) {
        plain = false;
    }
    if s.ends_with(' ') {
        literal = false;
    }
    (plain, single, literal)
}

fn write_string(s: &str, indent: usize, key: bool, out: &mut String) {
    let (plain, single, literal) = allowed_styles(s);
    let is_ambiguous =
        !matches!(resolve_plain_scalar(s), Ok(Value::Str(_))) || s == "<<" || is_base60(s) || is_timestamp(s);
    if s.contains('\n') {
        if literal && !key { write_literal_block(s, indent, out) } else { write_double_quoted(s, indent, key, out) }
    } else if is_ambiguous {
        write_double_quoted(s, indent, key, out);
    } else if plain {
        write_folded(s, indent, key, false, out);
    } else if single {
        out.push('\'');
        write_folded(&s.replace('\'', "''"), indent, key, true, out);
        out.push('\'');
    } else {
        write_double_quoted(s, indent, key, out);
    }
}

fn current_column(out: &str) -> usize {
    out.rsplit('\n').next().map_or(0, |line| line.chars().count())
}

/// Writes a string that has no line breaks. Once an output line exceeds [`WIDTH`], it is wrapped at a single space.
fn write_folded(s: &str, indent: usize, key: bool, quoted: bool, out: &mut String) {
    let mut at = current_column(out);
    let mut last = '\n';
    let mut chars = s.char_indices().peekable();
    while let Some((i, c)) = chars.next() {
        let next = chars.peek().map(|(_, c)| *c);
        let inside = !quoted || (i > 0 && next.is_some());
        if c == ' ' && !key && last != ' ' && at > WIDTH && inside && next != Some(' ') {
            out.push('\n');
            write_spaces(out, indent);
            at = indent;
        } else {
            out.push(c);
            at += 1;
        }
        last = c;
    }
}

fn write_literal_block(s: &str, indent: usize, out: &mut String) {
    out.push('|');
    if s.starts_with([' ', '\n']) {
        out.push('2');
    }
    if !s.ends_with('\n') {
        out.push('-');
    } else if s == "\n" || s.ends_with("\n\n") {
        out.push('+');
    }
    for line in s.trim_suffix('\n').split('\n') {
        out.push('\n');
        if !line.is_empty() {
            write_spaces(out, indent);
            out.push_str(line);
        }
    }
}

fn write_double_quoted(s: &str, indent: usize, key: bool, out: &mut String) {
    out.push('"');
    let mut at = current_column(out);
    let chars: Vec<char> = s.chars().collect();
    let mut blank = false;
    for (i, &c) in chars.iter().enumerate() {
        let before = out.len();
        match c {
            '\0' => out.push_str("\\0"),
            '\u{7}' => out.push_str("\\a"),
            '\u{8}' => out.push_str("\\b"),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\u{b}' => out.push_str("\\v"),
            '\u{c}' => out.push_str("\\f"),
            '\r' => out.push_str("\\r"),
            '\u{1b}' => out.push_str("\\e"),
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\u{85}' => out.push_str("\\N"),
            '\u{2028}' => out.push_str("\\L"),
            '\u{2029}' => out.push_str("\\P"),
            ' ' if !key && !blank && at > WIDTH && i > 0 && i + 1 < chars.len() => {
                out.push('\n');
                write_spaces(out, indent);
                if chars[i + 1] == ' ' {
                    out.push('\\');
                }
                at = indent;
                blank = true;
                continue;
            }
            c if is_printable(c) => out.push(c),
            c if (c as u32) < 0x100 => out.push_str(&format!("\\x{:02X}", c as u32)),
            c if (c as u32) < 0x10000 => out.push_str(&format!("\\u{:04X}", c as u32)),
            c => out.push_str(&format!("\\U{:08X}", c as u32)),
        }
        blank = c == ' ';
        at += out[before..].chars().count();
    }
    out.push('"');
}
