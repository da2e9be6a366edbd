//! Decodes string and bytes literals: removes the quotes and resolves escape sequences.

type Result<T> = std::result::Result<T, &'static str>;

pub fn string(literal: &str) -> Result<String> {
    String::from_utf8(unquote(literal, false)?).map_err(|_| "unable to unescape string")
}

/// Decodes a bytes literal. `\xff` and `\377` are single bytes here, but code points in a string literal.
pub fn bytes(literal: &str) -> Result<Vec<u8>> {
    unquote(literal, true)
}

fn unquote(literal: &str, bytes: bool) -> Result<Vec<u8>> {
    let text = literal.replace("\r\n", "\n").replace('\r', "\n");
    let unraw = text.trim_start_matches(['r', 'R']);
    let quotes = if unraw.len() >= 6 && (unraw.starts_with("'''") || unraw.starts_with("\"\"\"")) { 3 } else { 1 };
    let inner = &unraw[quotes..unraw.len() - quotes];
    if unraw.len() < text.len() {
        return Ok(inner.into());
    }
    let mut out = Vec::with_capacity(inner.len());
    let mut rest = inner.chars();
    while let Some(c) = rest.next() {
        if c == '\\' {
            read_escape(&mut rest, bytes, &mut out)?;
        } else {
            push_utf8(&mut out, c);
        }
    }
    Ok(out)
}

fn push_utf8(out: &mut Vec<u8>, c: char) {
    out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
}

fn read_escape(rest: &mut std::str::Chars<'_>, bytes: bool, out: &mut Vec<u8>) -> Result<()> {
    const UNESCAPE_ERROR: &str = "unable to unescape string";
    let kind = rest.next().ok_or(UNESCAPE_ERROR)?;
    let mut number = |digits: usize, radix: u32, first: u32| {
        (0..digits).try_fold(first, |n, _| Some(n * radix + rest.next()?.to_digit(radix)?)).ok_or(UNESCAPE_ERROR)
    };
    let code = match kind {
        'a' => 7,
        'b' => 8,
        'f' => 12,
        'n' => 10,
        'r' => 13,
        't' => 9,
        'v' => 11,
        '\\' | '\'' | '"' | '`' | '?' => kind as u32,
        'x' | 'X' => number(2, 16, 0)?,
        'u' if !bytes => number(4, 16, 0)?,
        'U' if !bytes => number(8, 16, 0)?,
        '0'..='3' => number(2, 8, kind as u32 - '0' as u32)?,
        _ => return Err(UNESCAPE_ERROR),
    };
    match u8::try_from(code) {
        Ok(byte) if bytes => out.push(byte),
        _ => push_utf8(out, char::from_u32(code).ok_or("invalid unicode code point")?),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_lose_quotes_and_escapes() {
        for (literal, value) in [
            (r"'a\\'", r"a\"),
            (r#""\x41\u00e9\101\n""#, "A\u{e9}A\n"),
            (r"r'\x41'", r"\x41"),
            ("\"\"\"a\"b\r\nc\"\"\"", "a\"b\nc"),
            ("''", ""),
        ] {
            assert_eq!(string(literal), Ok(value.to_owned()), "{literal}");
        }
        assert_eq!(bytes(r"'\xff\377\u00e9'"), Err("unable to unescape string"));
        assert_eq!(bytes("'\\xff\u{e9}'"), Ok(vec![0xff, 0xc3, 0xa9]));
        assert_eq!(string(r"'\ud800'"), Err("invalid unicode code point"));
    }
}
