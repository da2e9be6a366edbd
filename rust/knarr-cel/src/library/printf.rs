//! String formatting: `'%s has %d'.format([a, b])`.

use crate::library::numbers;
use crate::runtime::memory::{TEXT_BYTES_MAX, check_string_size};
use crate::runtime::val::{Result, Val, eval_error, format_go_float};
use knarr_value::quote;

/// A formatting clause such as `%s` or `%.2f`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum FormatClause {
    Text,
    Decimal,
    Fixed(usize),
    Scientific(usize),
    Binary,
    Hex { upper: bool },
    Octal,
}

const DEFAULT_PRECISION: usize = 6;

type FormatResult<T> = std::result::Result<T, String>;

/// Replaces each clause of the format with the text that `argument` returns for its position.
pub fn expand_clauses(
    format: &str,
    count: usize,
    mut argument: impl FnMut(usize, FormatClause) -> FormatResult<String>,
) -> FormatResult<String> {
    let mut out = String::with_capacity(format.len());
    let mut rest = format;
    let mut index = 0;
    while let Some(at) = rest.find('%') {
        out.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix('%') {
            out.push('%');
            rest = after;
            continue;
        }
        if index >= count {
            return Err(format!("index {index} out of range"));
        }
        if rest.is_empty() {
            return Err("unexpected end of string".to_owned());
        }
        let (clause, after) = parse_clause(rest).map_err(|why| format!("could not parse formatting clause: {why}"))?;
        out.push_str(&argument(index, clause).map_err(|why| format!("error during formatting: {why}"))?);
        rest = after;
        index += 1;
    }
    out.push_str(rest);
    Ok(out)
}

fn parse_clause(text: &str) -> FormatResult<(FormatClause, &str)> {
    let (precision, rest) = match text.strip_prefix('.') {
        None => (DEFAULT_PRECISION, text),
        Some(after) => {
            let wrong = |why: &str| format!("error while parsing precision: {why}");
            let end = after.find(|c: char| !c.is_ascii_digit());
            let end = end.ok_or_else(|| wrong("could not find end of precision specifier"))?;
            let precision = after[..end].parse::<usize>().ok().filter(|n| *n <= 1000).ok_or_else(|| {
                let digits = quote(&after[..end]);
                wrong(&format!(
                    "error while converting precision to integer: strconv.Atoi: parsing {digits}: invalid syntax"
                ))
            })?;
            (precision, &after[end..])
        }
    };
    let mut chars = rest.chars();
    let clause = match chars.next() {
        Some('s') => FormatClause::Text,
        Some('d') => FormatClause::Decimal,
        Some('f') => FormatClause::Fixed(precision),
        Some('e') => FormatClause::Scientific(precision),
        Some('b') => FormatClause::Binary,
        Some('x') => FormatClause::Hex { upper: false },
        Some('X') => FormatClause::Hex { upper: true },
        Some('o') => FormatClause::Octal,
        other => return Err(format!("unrecognized formatting clause \"{}\"", other.unwrap_or_default())),
    };
    Ok((clause, chars.as_str()))
}

/// The error message for a type that a clause cannot format.
pub fn type_error(clause: FormatClause, type_name: &str) -> String {
    let rule = match clause {
        FormatClause::Text => {
            "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, types, durations, and \
             timestamps"
        }
        FormatClause::Decimal => "decimal clause can only be used on integers",
        FormatClause::Fixed(_) => "fixed-point clause can only be used on doubles",
        FormatClause::Scientific(_) => "scientific clause can only be used on doubles",
        FormatClause::Binary => "only integers and bools can be formatted as binary",
        FormatClause::Hex { .. } => "only integers, byte buffers, and strings can be formatted as hex",
        FormatClause::Octal => "octal clause can only be used on integers",
    };
    format!("{rule}, was given {type_name}")
}

pub fn format<'a>(format: &str, args: &[Val<'a>]) -> Result<Val<'a>> {
    let mut written = OutputSize(0);
    let filled = expand_clauses(format, args.len(), |i, clause| match (clause, &args[i]) {
        (FormatClause::Text, value @ (Val::List(_) | Val::Map(_))) => format_nested(value, &mut written),
        (clause, value) => written.charge_text(format_argument(clause, value)?),
    });
    check_string_size(written.0)?;
    filled.map_or_else(eval_error, |text| Ok(Val::text(text)))
}

/// The total size in bytes of the arguments formatted so far.
struct OutputSize(usize);

impl OutputSize {
    fn charge_text(&mut self, text: String) -> FormatResult<String> {
        self.0 += text.len();
        if self.0 > TEXT_BYTES_MAX { Err(String::new()) } else { Ok(text) }
    }
}

fn format_argument(clause: FormatClause, value: &Val<'_>) -> FormatResult<String> {
    let with_sign = |negative: bool, digits: String| if negative { format!("-{digits}") } else { digits };
    Ok(match (clause, value) {
        (FormatClause::Text, value) => format_scalar(value)?,
        (FormatClause::Decimal, Val::Int(_) | Val::Uint(_)) => value.to_string(),
        (FormatClause::Fixed(precision), Val::Double(_) | Val::Str(_)) => match to_float(clause, value)? {
            d if d.is_finite() => group_thousands(&format!("{d:.precision$}")),
            d => format_non_finite(d),
        },
        (FormatClause::Scientific(precision), Val::Double(_) | Val::Str(_)) => match to_float(clause, value)? {
            d if d.is_finite() => to_scientific(&format!("{d:.precision$e}")),
            d => format_non_finite(d),
        },
        (FormatClause::Binary, Val::Bool(b)) => u8::from(*b).to_string(),
        (FormatClause::Binary, Val::Int(i)) => with_sign(*i < 0, format!("{:b}", i.unsigned_abs())),
        (FormatClause::Binary, Val::Uint(u)) => format!("{u:b}"),
        (FormatClause::Octal, Val::Int(i)) => with_sign(*i < 0, format!("{:o}", i.unsigned_abs())),
        (FormatClause::Octal, Val::Uint(u)) => format!("{u:o}"),
        (FormatClause::Hex { upper }, value) => {
            let hex = |bytes: &[u8]| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
            let digits = match value {
                Val::Int(i) => with_sign(*i < 0, format!("{:x}", i.unsigned_abs())),
                Val::Uint(u) => format!("{u:x}"),
                Val::Str(s) => hex(s.as_bytes()),
                Val::Bytes(b) => hex(b),
                _ => return Err(type_error(clause, value.type_name())),
            };
            if upper { digits.to_uppercase() } else { digits }
        }
        _ => return Err(type_error(clause, value.type_name())),
    })
}

/// Reads a float argument. NaN and the infinities may be given as strings, because JSON lacks them.
fn to_float(clause: FormatClause, value: &Val<'_>) -> FormatResult<f64> {
    match value {
        Val::Double(d) => Ok(*d),
        Val::Str(s) if &**s == "NaN" => Ok(f64::NAN),
        Val::Str(s) if &**s == "Infinity" => Ok(f64::INFINITY),
        Val::Str(s) if &**s == "-Infinity" => Ok(f64::NEG_INFINITY),
        _ => Err(type_error(clause, value.type_name())),
    }
}

fn format_non_finite(value: f64) -> String {
    if value.is_nan() {
        "NaN"
    } else if value > 0.0 {
        "\u{221e}"
    } else {
        "-\u{221e}"
    }
    .to_owned()
}

/// Inserts thousands separators: 1,234.50.
fn group_thousands(text: &str) -> String {
    let (whole, fraction) = text.split_at(text.find('.').unwrap_or(text.len()));
    let (sign, digits) = whole.strip_prefix('-').map_or(("", whole), |digits| ("-", digits));
    let mut out = sign.to_owned();
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i) % 3 == 0 {
            out.push(',');
        }
        out.push(digit);
    }
    out + fraction
}

/// Converts to scientific notation: 1.5×10⁰³.
fn to_scientific(text: &str) -> String {
    let (digits, exponent) = text.split_once('e').unwrap_or((text, "0"));
    let (sign, exponent) = exponent.strip_prefix('-').map_or(("", exponent), |e| ("\u{207b}", e));
    let superscript = |c: char| match c {
        '1' => '\u{b9}',
        '2' => '\u{b2}',
        '3' => '\u{b3}',
        c => char::from_u32(0x2070 + c as u32 - '0' as u32).unwrap_or(c),
    };
    let exponent: String = format!("{exponent:0>2}").chars().map(superscript).collect();
    format!("{digits}\u{d7}10{sign}{exponent}")
}

/// Formats any value but a list or map for `%s`.
fn format_scalar(value: &Val<'_>) -> FormatResult<String> {
    match numbers::to_string(value) {
        Ok(Some(text)) if !matches!(value, Val::Library(_)) => Ok(text.to_string()),
        Err(fault) => Err(format!("could not convert argument \"{fault}\" to string")),
        _ => Err(type_error(FormatClause::Text, value.type_name())),
    }
}

/// Formats a list, a map or one of their elements for `%s`. Strings are quoted.
fn format_nested(value: &Val<'_>, written: &mut OutputSize) -> FormatResult<String> {
    let text = match value {
        Val::Str(s) => quote(s),
        Val::Bytes(b) => format!("b{}", quote(&String::from_utf8_lossy(b))),
        Val::Duration(_) => format!("duration({})", quote(&format_scalar(value)?)),
        Val::Time(_) => format!("timestamp({})", quote(&format_scalar(value)?)),
        Val::Double(d) if d.is_finite() => format!("{d:.DEFAULT_PRECISION$}"),
        Val::Double(d) => quote(&format_go_float(*d)),
        Val::List(list) => {
            let items: FormatResult<Vec<String>> =
                list.iter().map(|item| format_nested(&item.map_err(|fault| fault.to_string())?, written)).collect();
            written.charge_text("[]".to_owned())?;
            return Ok(format!("[{}]", items?.join(", ")));
        }
        Val::Map(map) => {
            let mut entries = Vec::new();
            for (key, value) in map.iter() {
                if !matches!(key, Val::Str(_) | Val::Bool(_) | Val::Int(_) | Val::Uint(_)) {
                    return Err(format!("no formatting function for map key of type {}", key.type_name()));
                }
                entries.push((
                    format_nested(&key, written)?,
                    format_nested(&value.map_err(|fault| fault.to_string())?, written)?,
                ));
            }
            entries.sort();
            let entries: Vec<String> = entries.into_iter().map(|(k, v)| format!("{k}:{v}")).collect();
            written.charge_text("{}".to_owned())?;
            return Ok(format!("{{{}}}", entries.join(", ")));
        }
        Val::Optional(_) | Val::Library(_) | Val::Json(_) | Val::Variables => {
            return Err(format!("no formatting function for {}", value.type_name()));
        }
        _ => format_scalar(value)?,
    };
    written.charge_text(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn show(text: &str, args: &[Val<'_>]) -> std::result::Result<String, String> {
        match format(text, args) {
            Ok(Val::Str(s)) => Ok(s.to_string()),
            other => Err(format!("{other:?}")),
        }
    }

    #[test]
    fn clauses_show_their_arguments() {
        let list = Val::list(vec![Val::text("a"), Val::Double(1.5)]);
        for (text, arg, expected) in [
            ("%s!", Val::text("a"), "a!"),
            ("%d%%", Val::Int(-5), "-5%"),
            ("%.2f", Val::Double(1234.567), "1,234.57"),
            ("%e", Val::Double(1052.0), "1.052000\u{d7}10\u{2070}\u{b3}"),
            ("%x %%", Val::text("hi"), "6869 %"),
            ("%X", Val::Int(-255), "-FF"),
            ("%b", Val::Bool(true), "1"),
            ("%s", list, "[\"a\", 1.500000]"),
        ] {
            assert_eq!(show(text, &[arg]).as_deref(), Ok(expected), "{text}");
        }
        assert!(show("%d", &[Val::text("a")]).unwrap_err().contains("decimal clause can only be used on integers"));
        assert!(show("%s", &[]).unwrap_err().contains("index 0 out of range"));
    }
}
