//! Functions of strings. Positions are counted in characters.

use crate::runtime::memory::check_string_size;
use crate::runtime::val::{List, Result, Val, eval_error, no_overload_error};

pub fn call<'a>(function: &str, args: &[Val<'a>]) -> Result<Val<'a>> {
    let Some(Val::Str(s)) = args.first() else {
        return match (function, args) {
            ("join", [Val::List(list)]) => join(list, ""),
            ("join", [Val::List(list), Val::Str(separator)]) => join(list, separator),
            _ => no_overload_error(),
        };
    };
    Ok(match (function, &args[1..]) {
        ("contains", [Val::Str(part)]) => Val::Bool(s.contains(&**part)),
        ("startsWith", [Val::Str(part)]) => Val::Bool(s.starts_with(&**part)),
        ("endsWith", [Val::Str(part)]) => Val::Bool(s.ends_with(&**part)),
        ("charAt", [Val::Int(at)]) => {
            let at = byte_offset(s, *at)?;
            Val::text(s[at..].chars().next().map_or_default(String::from))
        }
        ("indexOf", [Val::Str(part)]) => Val::Int(index_of(s, part, 0)?),
        ("indexOf", [Val::Str(part), Val::Int(from)]) => Val::Int(index_of(s, part, *from)?),
        ("lastIndexOf", [Val::Str(part)]) => {
            let length = s.chars().count() as i64;
            Val::Int(if part.is_empty() {
                length
            } else if s.len() < part.len() {
                -1
            } else {
                last_index_of(s, part, length - 1)?
            })
        }
        ("lastIndexOf", [Val::Str(part), Val::Int(from)]) => Val::Int(last_index_of(s, part, *from)?),
        ("lowerAscii", []) => Val::text(s.to_ascii_lowercase()),
        ("upperAscii", []) => Val::text(s.to_ascii_uppercase()),
        ("trim", []) => Val::text(s.trim()),
        ("substring", [Val::Int(start)]) => Val::text(&s[byte_offset(s, *start)?..]),
        ("substring", [Val::Int(start), Val::Int(end)]) => {
            if start > end {
                return eval_error(format!("invalid substring range. start: {start}, end: {end}"));
            }
            Val::text(&s[byte_offset(s, *start)?..byte_offset(s, *end)?])
        }
        ("replace", [Val::Str(old), Val::Str(new)]) => replace(s, old, new, -1)?,
        ("replace", [Val::Str(old), Val::Str(new), Val::Int(n)]) => replace(s, old, new, *n)?,
        ("split", [Val::Str(separator)]) => split(s, separator, -1),
        ("split", [Val::Str(separator), Val::Int(n)]) => split(s, separator, *n),
        ("jsonpatch.escapeKey", []) => Val::text(s.replace('~', "~0").replace('/', "~1")),
        ("strings.quote", []) => Val::text(quote(s)),
        _ => return no_overload_error(),
    })
}

/// Converts a character index, which may equal the length, to a byte offset.
fn byte_offset(s: &str, at: i64) -> Result<usize> {
    let found = usize::try_from(at).ok().and_then(|at| s.char_indices().map(|(i, _)| i).chain([s.len()]).nth(at));
    found.map_or_else(|| eval_error(format!("index out of range: {at}")), Ok)
}

fn index_of(s: &str, part: &str, from: i64) -> Result<i64> {
    if part.is_empty() {
        return Ok(from.min(s.chars().count() as i64));
    }
    if from < 0 {
        return eval_error(format!("index out of range: {from}"));
    }
    let Ok(start) = byte_offset(s, from) else { return Ok(-1) };
    Ok(s[start..].find(part).map_or(-1, |at| from + s[start..start + at].chars().count() as i64))
}

fn last_index_of(s: &str, part: &str, from: i64) -> Result<i64> {
    if part.is_empty() {
        return Ok(from.min(s.chars().count() as i64));
    }
    if from < 0 {
        return eval_error(format!("index out of range: {from}"));
    }
    let Ok(start) = byte_offset(s, from) else { return Ok(-1) };
    if start == s.len() {
        return Ok(-1);
    }
    // A match may start at `from`, so the searched text extends past `from` by the length of `part`.
    let end = s.floor_char_boundary(start + part.len());
    Ok(s[..end].rfind(part).map_or(-1, |at| s[..at].chars().count() as i64))
}

fn replace<'a>(s: &str, old: &str, new: &str, n: i64) -> Result<Val<'a>> {
    let limit = usize::try_from(n).unwrap_or(usize::MAX);
    if new.len() > old.len() {
        check_string_size(s.len() + s.matches(old).take(limit).count() * (new.len() - old.len()))?;
    }
    Ok(Val::text(s.replacen(old, new, limit)))
}

fn split<'a>(s: &str, separator: &str, n: i64) -> Val<'a> {
    let limit = usize::try_from(n).unwrap_or(usize::MAX);
    let parts: Vec<Val<'a>> = if separator.is_empty() {
        // Split into characters; the last part takes the rest.
        let mut parts: Vec<&str> = Vec::new();
        let mut rest = s;
        while let Some(c) = rest.chars().next()
            && parts.len() + 1 < limit
        {
            let (first, after) = rest.split_at(c.len_utf8());
            parts.push(first);
            rest = after;
        }
        if !rest.is_empty() && limit > 0 {
            parts.push(rest);
        }
        parts.into_iter().map(Val::text).collect()
    } else {
        s.splitn(limit, separator).map(Val::text).collect()
    };
    Val::list(parts)
}

fn join<'a>(list: &List<'_>, separator: &str) -> Result<Val<'a>> {
    let mut joined = String::new();
    for (i, item) in list.iter().enumerate() {
        if i > 0 {
            joined.push_str(separator);
        }
        match item? {
            Val::Str(s) => joined.push_str(&s),
            other => return eval_error(format!("join: invalid input: {other}")),
        }
        check_string_size(joined.len())?;
    }
    Ok(Val::text(joined))
}

fn quote(s: &str) -> String {
    let mut quoted = String::from("\"");
    for c in s.chars() {
        match c {
            '\u{7}' => quoted.push_str("\\a"),
            '\u{8}' => quoted.push_str("\\b"),
            '\u{c}' => quoted.push_str("\\f"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            '\u{b}' => quoted.push_str("\\v"),
            '\\' => quoted.push_str("\\\\"),
            '"' => quoted.push_str("\\\""),
            c => quoted.push(c),
        }
    }
    quoted + "\""
}
