//! Kubernetes' quantities (`500m`, `1Gi`, `1e3`), computed exactly, without floating point.
//!
//! A quantity is a whole number of nanos (10^-9), the smallest unit in Kubernetes. An i128 holds every value up to
//! 1e28, far more than Kubernetes' own limit for binary suffixes (9.2e18). Larger values saturate. Semantics:
//! apimachinery `pkg/api/resource`.

use crate::{Error, Result, Str};
use std::cmp::Ordering;

const NANOS: i128 = 1_000_000_000;
/// Kubernetes' limit for numbers with a binary suffix: 2^63 - 1.
const BINARY_MAX: i128 = i64::MAX as i128 * NANOS;
/// The limit at which values saturate: 1e28 whole units. That exceeds any count of bytes or cores, and two such values
/// can be added without overflowing an i128.
const NANOS_MAX: i128 = 10i128.pow(37);

/// The notation in which a quantity is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Format {
    /// Powers of 1024, such as `1Ki` or `1Mi`.
    BinarySi,
    /// Powers of 1000, such as `1m`, `1`, `1k` or `1M`.
    DecimalSi,
    /// Scientific notation, such as `1e3` or `1E-3`.
    DecimalExponent,
}

/// An exact amount and its output format. Equality and order depend only on the amount, like in Kubernetes' `Cmp`.
#[derive(Clone, Copy, Debug)]
pub struct Quantity {
    nanos: i128,
    format: Format,
}

fn format_error() -> Error {
    // The message matches apimachinery's ErrFormatWrong.
    Error::Quantity(
        "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'".to_owned(),
    )
}
fn suffix_error() -> Error {
    Error::Quantity("unable to parse quantity's suffix".to_owned())
}

/// The parts of a quantity string, as in apimachinery's parseQuantityString.
struct QuantityParts<'a> {
    positive: bool,
    /// The digits before the decimal point, without leading zeros, or "0" if no digits remain. So `m` is parsed as
    /// `0m`, as in Kubernetes.
    num: &'a str,
    denom: &'a str,
    suffix: &'a str,
}

fn split_while(s: &str, pred: impl Fn(u8) -> bool) -> (&str, &str) {
    s.split_at(s.bytes().position(|b| !pred(b)).unwrap_or(s.len()))
}

fn split_parts(text: &str) -> Result<QuantityParts<'_>> {
    let (positive, rest) = match text.as_bytes().first() {
        Some(b'-') => (false, &text[1..]),
        Some(b'+') => (true, &text[1..]),
        _ => (true, text),
    };
    let rest = rest.trim_start_matches('0');
    if rest.is_empty() {
        // As in Kubernetes, treat a run of zeros or a lone sign as "0".
        return Ok(QuantityParts { positive, num: "0", denom: "", suffix: "" });
    }
    let (num, rest) = split_while(rest, |b| b.is_ascii_digit());
    let (denom, rest) = match rest.strip_prefix('.') {
        Some(rest) => split_while(rest, |b| b.is_ascii_digit()),
        None => ("", rest),
    };
    let (_, tail) = split_while(rest, |b| b"eEinumkKMGTP".contains(&b));
    let tail_sign = usize::from(matches!(tail.as_bytes().first(), Some(b'-' | b'+')));
    let (_, junk) = split_while(&tail[tail_sign..], |b| b.is_ascii_digit());
    if !junk.is_empty() {
        return Err(format_error());
    }
    Ok(QuantityParts { positive, num: if num.is_empty() { "0" } else { num }, denom, suffix: rest })
}

/// Parses a suffix into (power of 2, power of 10, format).
fn parse_suffix(s: &str) -> Result<(u32, i32, Format)> {
    use Format::{BinarySi, DecimalExponent, DecimalSi};
    Ok(match s {
        "" => (0, 0, DecimalSi),
        "n" => (0, -9, DecimalSi),
        "u" => (0, -6, DecimalSi),
        "m" => (0, -3, DecimalSi),
        "k" => (0, 3, DecimalSi),
        "M" => (0, 6, DecimalSi),
        "G" => (0, 9, DecimalSi),
        "T" => (0, 12, DecimalSi),
        "P" => (0, 15, DecimalSi),
        "E" => (0, 18, DecimalSi),
        "Ki" => (10, 0, BinarySi),
        "Mi" => (20, 0, BinarySi),
        "Gi" => (30, 0, BinarySi),
        "Ti" => (40, 0, BinarySi),
        "Pi" => (50, 0, BinarySi),
        "Ei" => (60, 0, BinarySi),
        _ => match s.as_bytes() {
            [b'e' | b'E', _, ..] => {
                let exponent = s[1..].parse::<i64>().map_err(|_| suffix_error())?;
                (0, exponent.clamp(-100_000, 100_000) as i32, DecimalExponent)
            }
            _ => return Err(suffix_error()),
        },
    })
}

fn saturate(nanos: i128) -> i128 {
    nanos.clamp(-NANOS_MAX, NANOS_MAX)
}

/// Computes `digits` * 2^`binary` * 10^`decimal` in nanos. The result is rounded up, and saturates.
fn scale_to_nanos(digits: impl Iterator<Item = u8>, decimal: i64, binary: u32) -> i128 {
    // Accumulate digits until the i128 is nearly full, which takes more than 36 digits. Each further digit only raises
    // the exponent. If such a digit is not zero, the result is rounded up.
    let (mut value, mut exponent, mut rest) = (0i128, decimal + 9, false);
    for d in digits {
        if value < 10i128.pow(36) {
            value = value * 10 + i128::from(d);
        } else {
            exponent += 1;
            rest |= d != 0;
        }
    }
    if value == 0 {
        return 0;
    }
    if exponent >= 0 {
        let factor = u32::try_from(exponent).ok().and_then(|e| 10i128.checked_pow(e));
        let scaled = factor.and_then(|f| value.checked_mul(f)).and_then(|v| v.checked_mul(1 << binary));
        return saturate(scaled.unwrap_or(NANOS_MAX));
    }
    // Compute v * 2^b / d, where v is `value`, b is `binary` and d is 10^-exponent. To avoid an overflow, split it as
    // (v div d) * 2^b + ceil((v mod d) * 2^b / d). Both d and the remainder may still be large.
    let Some(divisor) = u32::try_from(-exponent).ok().and_then(|e| 10i128.checked_pow(e)) else { return 1 };
    let (whole, part) = (value / divisor, value % divisor);
    let Some(whole) = whole.checked_mul(1i128 << binary) else { return NANOS_MAX };
    let part = match part.checked_mul(1i128 << binary) {
        Some(p) => p / divisor + i128::from(p % divisor != 0 || rest),
        // The product overflows (2^binary <= 2^60, part < 10^38), so scale down part and divisor, rounding up.
        None => {
            let cut = 10i128.pow(19);
            let (p, d) = (part / cut + 1, divisor / cut);
            p.checked_mul(1i128 << binary).map_or(NANOS_MAX, |p| p / d + i128::from(p % d != 0))
        }
    };
    saturate(whole.saturating_add(part))
}

impl Quantity {
    /// Creates a quantity from a whole number. It is printed with decimal suffixes.
    pub fn new(value: i64) -> Self {
        Quantity { nanos: i128::from(value) * NANOS, format: Format::DecimalSi }
    }

    /// Creates a quantity from thousandths, such as millicores. It is printed with decimal suffixes.
    pub fn milli(value: i64) -> Self {
        Quantity { nanos: i128::from(value) * (NANOS / 1000), format: Format::DecimalSi }
    }

    /// Creates a quantity from a byte count. It is printed with a binary suffix if that is exact.
    pub fn bytes(value: i64) -> Self {
        Quantity { nanos: i128::from(value) * NANOS, format: Format::BinarySi }
    }

    /// Parses a quantity. Errors: [`Error::Quantity`] with apimachinery's text. Values finer than nanos are rounded
    /// away from zero.
    pub fn parse(text: &str) -> Result<Self> {
        if text.is_empty() {
            return Err(format_error());
        }
        let p = split_parts(text)?;
        let (binary, decimal, mut format) = parse_suffix(p.suffix)?;
        if binary >= 50 && !text.bytes().any(|b| b.is_ascii_digit()) {
            // Kubernetes accepts a suffix without a number only on its fast path, which reads `Ki` as `0Ki`.
            // So reject the larger suffixes `Pi` and `Ei` if they have no number.
            return Err(Error::Quantity("unable to parse numeric part of quantity".to_owned()));
        }
        let digits = p.num.bytes().chain(p.denom.bytes()).map(|b| b - b'0');
        let mut nanos = scale_to_nanos(digits, i64::from(decimal) - p.denom.len() as i64, binary);
        if format == Format::BinarySi {
            nanos = nanos.min(BINARY_MAX);
            if nanos > 0 && nanos < NANOS {
                format = Format::DecimalSi;
            }
        }
        Ok(Quantity { nanos: if p.positive { nanos } else { -nanos }, format })
    }

    pub fn format(&self) -> Format {
        self.format
    }

    /// Formats the quantity canonically, with the largest suffix that avoids a fraction.
    pub fn canonical(&self) -> String {
        if self.nanos == 0 {
            return "0".to_owned();
        }
        let exact = self.nanos % NANOS == 0;
        if self.format == Format::BinarySi && exact && (self.nanos / NANOS).unsigned_abs() >= 1024 {
            let (mut value, mut power) = (self.nanos / NANOS, 0);
            while value % 1024 == 0 && value.abs() >= 1024 && power < 6 {
                value /= 1024;
                power += 1;
            }
            return format!("{value}{}", ["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"][power]);
        }
        let (mut value, mut exponent) = (self.nanos, -9i32);
        while value % 1000 == 0 && (self.format == Format::DecimalExponent || exponent < 18) {
            value /= 1000;
            exponent += 3;
        }
        if self.format == Format::DecimalExponent {
            return if exponent == 0 { format!("{value}") } else { format!("{value}e{exponent}") };
        }
        let suffix = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"][((exponent + 9) / 3) as usize];
        format!("{value}{suffix}")
    }

    pub fn is_zero(&self) -> bool {
        self.nanos == 0
    }

    pub fn is_negative(&self) -> bool {
        self.nanos < 0
    }

    fn div_away_from_zero(&self, unit: i128) -> i64 {
        let (whole, part) = (self.nanos / unit, self.nanos % unit);
        let away = whole + part.signum();
        away.clamp(i64::MIN.into(), i64::MAX.into()) as i64
    }

    /// Kubernetes' `Value()`: whole units, rounded away from zero, saturating.
    pub fn as_i64_ceil(&self) -> i64 {
        self.div_away_from_zero(NANOS)
    }

    /// Returns an amount of memory in whole bytes, rounded away from zero.
    pub fn as_bytes_ceil(&self) -> i64 {
        self.div_away_from_zero(NANOS)
    }

    /// Kubernetes' `MilliValue()`: thousandths, rounded away from zero, saturating.
    pub fn as_milli(&self) -> i64 {
        self.div_away_from_zero(NANOS / 1000)
    }

    /// The exact amount in nanos.
    pub fn as_nanos(&self) -> i128 {
        self.nanos
    }

    pub fn is_integer(&self) -> bool {
        self.nanos % NANOS == 0
    }

    fn with_nanos(&self, other: &Self, nanos: i128) -> Self {
        // If `self` is zero, the result takes the format of `other`, as in Kubernetes' Add and Sub.
        Quantity { nanos: saturate(nanos), format: if self.is_zero() { other.format } else { self.format } }
    }

    pub fn add(&self, other: &Self) -> Self {
        self.with_nanos(other, self.nanos + other.nanos)
    }

    pub fn sub(&self, other: &Self) -> Self {
        self.with_nanos(other, self.nanos - other.nanos)
    }

    pub fn mul(&self, n: i64) -> Self {
        let product = self.nanos.checked_mul(i128::from(n));
        let saturated = if (self.nanos < 0) == (n < 0) { NANOS_MAX } else { -NANOS_MAX };
        Quantity { nanos: saturate(product.unwrap_or(saturated)), format: self.format }
    }

    pub fn neg(&self) -> Self {
        Quantity { nanos: -self.nanos, format: self.format }
    }
}

/// Parses a quantity: [`Quantity::parse`].
pub fn parse(text: &str) -> Result<Quantity> {
    Quantity::parse(text)
}

/// Normalizes a quantity string as Kubernetes' API server does. The result is canonical, except for strings that
/// Kubernetes' fast path keeps unchanged (`+1Ki`, `1.500`).
pub fn canonicalize(text: &str) -> Result<Str> {
    let text = text.trim();
    let q = Quantity::parse(text)?;
    let p = split_parts(text)?;
    let (binary, decimal, format) = parse_suffix(p.suffix)?;
    let length = p.num.len() + p.denom.len();
    let last =
        |n: usize| p.num.bytes().chain(p.denom.bytes()).skip(length.saturating_sub(n)).map(|b| u32::from(b - b'0'));
    let kept = match format {
        // The fast path keeps the text only if the number is not a multiple of 8. The number's last three digits are
        // enough to test this.
        Format::BinarySi => {
            p.denom.is_empty()
                && length + (binary as usize) * 3 / 10 < 15
                && last(3).fold(0, |v, d| v * 10 + d) & 7 != 0
        }
        Format::DecimalSi | Format::DecimalExponent => {
            let scale = decimal - p.denom.len() as i32;
            length <= 18
                && scale >= -9
                && scale % 3 == 0
                && !(length >= 3 && last(3).all(|d| d == 0))
                && p.num.as_bytes()[0] != b'0'
        }
    };
    Ok(if kept { text.into() } else { q.canonical().into() })
}

impl PartialEq for Quantity {
    fn eq(&self, other: &Self) -> bool {
        self.nanos == other.nanos
    }
}
impl Eq for Quantity {}
impl PartialOrd for Quantity {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Quantity {
    fn cmp(&self, other: &Self) -> Ordering {
        self.nanos.cmp(&other.nanos)
    }
}
impl std::fmt::Display for Quantity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.canonical())
    }
}
impl std::str::FromStr for Quantity {
    type Err = Error;
    fn from_str(s: &str) -> Result<Self> {
        Quantity::parse(s)
    }
}

#[cfg(test)]
mod tests;
