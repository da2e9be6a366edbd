//! [`Pattern`]: a regular expression in Go's syntax, as in the schemas of custom kinds.
//!
//! Go and the crate `regex` have mostly the same syntax. [`translate_go_syntax`] handles the differences. In Go, `\d`,
//! `\w`, `\s` and `\b` are ASCII only, character classes have no set operations, and a brace outside a repetition is
//! literal.

use std::sync::OnceLock;

use regex::{Regex, RegexBuilder};

use crate::Str;

/// The memory limit of a compiled pattern in a schema or policy. A Unicode class takes about 50 KB per repetition, and
/// Go allows 1,000 repetitions.
pub const COMPILED_BYTES_MAX: usize = 64 << 20;

/// A pattern that is compiled when it is first used.
#[derive(Debug)]
pub struct Pattern {
    text: Str,
    regex: OnceLock<Option<Regex>>,
}

impl Pattern {
    pub fn new(text: &str) -> Self {
        Self { text: Str::from(text), regex: OnceLock::new() }
    }

    /// The source text of the pattern.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether any part of `text` matches. An invalid pattern matches nothing, so validate it with [`compile`].
    pub fn is_match(&self, text: &str) -> bool {
        let regex = self.regex.get_or_init(|| compile(&self.text, COMPILED_BYTES_MAX).ok());
        regex.as_ref().is_some_and(|regex| regex.is_match(text))
    }
}

/// Compiles a pattern. Fails on a [`syntax_error`], or if it needs more than `bytes_max` of memory.
pub fn compile(pattern: &str, bytes_max: usize) -> Result<Regex, String> {
    let too_large = || format!("error parsing regexp: expression too large: `{pattern}`");
    let built = RegexBuilder::new(&translate_go_syntax(pattern)).size_limit(bytes_max).build();
    built.map_err(|_| syntax_error(pattern).unwrap_or_else(too_large))
}

/// Returns the syntax error that Go would report, with Go's text where possible.
pub fn syntax_error(pattern: &str) -> Option<String> {
    if let Some(message) = find_go_only_syntax_error(pattern) {
        return Some(format!("error parsing regexp: {message}"));
    }
    let translated = translate_go_syntax(pattern);
    let regex::Error::Syntax(why) = RegexBuilder::new(&translated).size_limit(0).build().err()? else { return None };
    // In the `regex` crate's message, line 2 repeats the pattern and line 3 marks the error with carets.
    let marks = why.lines().nth(2).unwrap_or_default();
    let marked = || {
        let (begin, length) = (marks.find('^').unwrap_or(4), marks.matches('^').count());
        translated.chars().skip(begin.saturating_sub(4)).take(length).collect::<String>()
    };
    let from = |part: &str| pattern.find(part).map_or(pattern, |at| &pattern[at..]);
    let end = |at: &str, count: usize| at.chars().take(count).collect::<String>();
    let message = match why.as_str() {
        why if why.contains("unclosed character class") => format!("missing closing ]: `{}`", from("[")),
        why if why.contains("unclosed group") => format!("missing closing ): `{pattern}`"),
        why if why.contains("unopened group") => format!("unexpected ): `{pattern}`"),
        why if why.contains("character class range") => format!("invalid character class range: `{}`", marked()),
        why if why.contains("look-around") => {
            format!("invalid or unsupported Perl syntax: `{}`", end(from("(?"), 3))
        }
        why if why.contains("repetition operator missing expression") => {
            let at = pattern.find(['*', '+', '?']).unwrap_or(0);
            format!("missing argument to repetition operator: `{}`", end(&pattern[at..], 1))
        }
        why => why.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned(),
    };
    Some(format!("error parsing regexp: {message}"))
}

/// Finds syntax that only Go rejects: nested repetition operators, counts above 1,000, and unknown escapes.
fn find_go_only_syntax_error(pattern: &str) -> Option<String> {
    const MAX: u32 = 1000;
    let chars: Vec<char> = pattern.chars().collect();
    let text = |from: usize, to: usize| chars[from..to].iter().collect::<String>();
    let (mut at, mut in_class) = (0, false);
    let mut repetition = None; // The start of the previous token, if it was a repetition.
    while let Some(&c) = chars.get(at) {
        let begin = at;
        at += 1;
        let mut repeats_last = false;
        match c {
            '\\' => {
                let next = chars.get(at).copied();
                let octal = |at: usize| chars.get(at).is_some_and(|c| ('0'..='7').contains(c));
                let known = next.is_none_or(|c| {
                    !c.is_ascii_alphanumeric() || "afnrtvxdDwWsSbBAzQECpP0".contains(c) || (octal(at) && octal(at + 1))
                });
                if !known {
                    return Some(format!("invalid escape sequence: `{}`", text(begin, at + 1)));
                }
                at += 1;
                if next == Some('Q') {
                    while at < chars.len() && !chars[at..].starts_with(&['\\', 'E']) {
                        at += 1;
                    }
                }
            }
            '[' if !in_class => {
                in_class = true;
                at += usize::from(chars.get(at) == Some(&'^'));
                at += usize::from(chars.get(at) == Some(&']'));
            }
            ']' => in_class = false,
            '*' | '+' | '?' if !in_class => repeats_last = true,
            '{' if !in_class && is_repetition(&chars[at..]) => {
                at += chars[at..].iter().position(|c| *c == '}').unwrap_or(0) + 1;
                let counts = text(begin + 1, at - 1);
                if counts
                    .split(',')
                    .any(|count| !count.is_empty() && count.parse().map_or(true, |count: u32| count > MAX))
                {
                    return Some(format!("invalid repeat count: `{}`", text(begin, at)));
                }
                repeats_last = true;
            }
            _ => {}
        }
        if repeats_last {
            at += usize::from(chars.get(at) == Some(&'?'));
            if let Some(first) = repetition {
                return Some(format!("invalid nested repetition operator: `{}`", text(first, at)));
            }
        }
        repetition = repeats_last.then_some(begin);
    }
    None
}

/// Translates a pattern from Go's syntax to that of the `regex` crate.
pub fn translate_go_syntax(pattern: &str) -> String {
    let chars: Vec<char> = pattern.chars().collect();
    let mut out = String::with_capacity(pattern.len() + 16);
    let (mut at, mut in_class, mut is_class) = (0, false, false);
    while let Some(&c) = chars.get(at) {
        at += 1;
        let follows_class = std::mem::take(&mut is_class);
        match c {
            '\\' => {
                is_class = chars.get(at).is_some_and(|next| "dDwWsSpP".contains(*next));
                at = translate_escape(&chars, at, in_class, &mut out);
            }
            // A dash after a class such as `\w` is literal, not a range: `[\w-.]`.
            '-' if in_class && follows_class && chars.get(at) != Some(&'-') => out.push_str("\\-"),
            '[' if in_class => match named_class_len(&chars[at..]) {
                Some(length) => {
                    out.push('[');
                    out.extend(&chars[at..at + length]);
                    at += length;
                    is_class = true;
                }
                None => out.push_str("\\["),
            },
            '[' => {
                in_class = true;
                out.push('[');
                if chars.get(at) == Some(&'^') {
                    out.push('^');
                    at += 1;
                }
                // The first character of a class is literal, even a bracket.
                if let Some(first @ (']' | '-')) = chars.get(at) {
                    out.push('\\');
                    out.push(*first);
                    at += 1;
                }
            }
            ']' if in_class => {
                in_class = false;
                out.push(']');
            }
            '-' if in_class && chars.get(at) == Some(&'-') => {
                out.push_str("-\\-");
                at += 1;
            }
            '&' | '~' if in_class => out.extend(['\\', c]),
            '{' if !in_class && !is_repetition(&chars[at..]) => out.push_str("\\{"),
            c => out.push(c),
        }
    }
    out
}

/// Returns the length of a named class such as `[:alpha:]`, without its opening bracket.
fn named_class_len(rest: &[char]) -> Option<usize> {
    let name = rest.strip_prefix(&[':'])?;
    let length = name.iter().take_while(|c| c.is_ascii_alphabetic() || **c == '^').count();
    (length > 0 && name[length..].starts_with(&[':', ']'])).then_some(length + 3)
}

/// Whether `rest`, the text after an opening brace, completes a repetition such as `{2}`, `{2,}` or `{2,3}`.
fn is_repetition(rest: &[char]) -> bool {
    let digits = |part: &[char]| part.iter().take_while(|c| c.is_ascii_digit()).count();
    let (least, rest) = rest.split_at(digits(rest));
    let rest = rest.strip_prefix(&[',']).map_or(rest, |most| &most[digits(most)..]);
    !least.is_empty() && rest.first() == Some(&'}')
}

/// Translates the escape after a backslash, and returns the position after the escape.
fn translate_escape(chars: &[char], at: usize, in_class: bool, out: &mut String) -> usize {
    let Some(&c) = chars.get(at) else {
        out.push('\\');
        return at;
    };
    let class_members = |c: char| match c.to_ascii_lowercase() {
        'd' => "0-9",
        'w' => "0-9A-Za-z_",
        _ => "\\t\\n\\f\\r ",
    };
    match c {
        'd' | 'w' | 's' if in_class => out.push_str(class_members(c)),
        'd' | 'w' | 's' => out.push_str(&format!("[{}]", class_members(c))),
        'D' | 'W' | 'S' => out.push_str(&format!("[^{}]", class_members(c))),
        'b' | 'B' if !in_class => out.push_str(&format!("(?-u:\\{c})")),
        'Q' => {
            let rest = &chars[at + 1..];
            let end = rest.windows(2).position(|two| two == ['\\', 'E']).unwrap_or(rest.len());
            out.push_str(&regex::escape(&rest[..end].iter().collect::<String>()));
            return (at + 1 + end + 2).min(chars.len());
        }
        '0'..='7' if c == '0' || chars.get(at + 1).is_some_and(|next| ('0'..='7').contains(next)) => {
            let octal: String = chars[at..].iter().take(3).take_while(|c| ('0'..='7').contains(*c)).collect();
            out.push_str(&format!("\\x{{{:x}}}", u32::from_str_radix(&octal, 8).unwrap_or(0)));
            return at + octal.len();
        }
        'p' | 'P' | 'x' if chars.get(at + 1) == Some(&'{') => {
            let end = chars[at..].iter().position(|&c| c == '}').map_or(chars.len(), |length| at + length + 1);
            let is_negated = c != 'x' && chars.get(at + 2) == Some(&'^');
            let opposite = if c == 'p' { 'P' } else { 'p' };
            out.extend(['\\', if is_negated { opposite } else { c }, '{']);
            out.extend(&chars[at + 2 + usize::from(is_negated)..end]);
            return end;
        }
        '<' | '>' => out.push(c),
        c => out.extend(['\\', c]),
    }
    at + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_in_go() {
        let cases = [
            (r"^\d+$", "12", true),
            (r"^\d+$", "١٢", false),
            (r"^[\w.]+$", "a_b.c", true),
            (r"^\w$", "é", false),
            (r"^a{,3}$", "a{,3}", true),
            (r"^a{2}$", "aa", true),
            (r"^[a&&b]+$", "a&b", true),
            (r"^[[:alpha:]]+$", "abc", true),
            (r"^[[a]+$", "[a", true),
            (r"^[]a]+$", "]a", true),
            (r"^[-a]+$", "-a", true),
            (r"^[+--]$", ",", true),
            (r"^\Qa.b\E$", "a.b", true),
            (r"^\Qa.b\E$", "axb", false),
            (r"\bfoo\b", "a foo b", true),
            (r"^\<$", "<", true),
            (r"^\101$", "A", true),
            (r"^\p{L}+$", "é", true),
            (r"^\p{^Greek}$", "α", false),
            (r"^\x{FFFD}$", "\u{fffd}", true),
            (r"^[\w-.]+$", "a-b.c", true),
            (r"^[\s-_]$", "A", false),
            (r"^[[:alpha:]-_]+$", "a-_", true),
            (r"^[\p{L}-_]+$", "é-_", true),
            (r"^[^\s]+$", "a b", false),
            (r"^(\*|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$", "*", true),
        ];
        for (pattern, text, expected) in cases {
            assert_eq!(syntax_error(pattern), None, "{pattern}");
            assert_eq!(Pattern::new(pattern).is_match(text), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn a_unicode_class_may_be_repeated_as_often_as_in_go() {
        let pattern = Pattern::new(r"^[\p{L}\p{N}]{0,1000}$");
        assert!(pattern.is_match(&"é".repeat(1000)) && !pattern.is_match(&"é".repeat(1001)));
        let refused = compile(r"\pL{9}", 1000).err();
        assert_eq!(refused.as_deref(), Some(r"error parsing regexp: expression too large: `\pL{9}`"));
    }

    #[test]
    fn a_million_braces_or_brackets_are_translated() {
        assert!(translate_go_syntax(&"{".repeat(1_000_000)) == "\\{".repeat(1_000_000));
        assert!(translate_go_syntax(&"[".repeat(1_000_001)) == "[".to_owned() + &"\\[".repeat(1_000_000));
    }

    #[test]
    fn errors_are_those_of_go() {
        let cases = [
            ("[a-z", "missing closing ]: `[a-z`"),
            ("(a", "missing closing ): `(a`"),
            ("a)", "unexpected ): `a)`"),
            ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
            ("*a", "missing argument to repetition operator: `*`"),
            ("[z-a]", "invalid character class range: `z-a`"),
            ("a**", "invalid nested repetition operator: `**`"),
            ("a{2000}", "invalid repeat count: `{2000}`"),
            (r"\8", r"invalid escape sequence: `\8`"),
        ];
        for (pattern, expected) in cases {
            assert_eq!(syntax_error(pattern), Some(format!("error parsing regexp: {expected}")));
        }
    }
}
