//! Named formats: `format.dns1123Label().validate(x)`.

use knarr_value::formats;
use knarr_value::time::Timestamp;

/// The name of each format and the length of its regular expression, which determines its cost.
pub const FORMATS: [(&str, u64); 13] = [
    ("dns1123Label", 30),
    ("dns1123Subdomain", 60),
    ("dns1035Label", 30),
    ("qualifiedName", 60),
    ("dns1123LabelPrefix", 30),
    ("dns1123SubdomainPrefix", 60),
    ("dns1035LabelPrefix", 30),
    ("labelValue", 40),
    ("uri", 1103),
    ("uuid", 70),
    ("byte", 84),
    ("date", 71),
    ("datetime", 71),
];

/// Returns the reasons why the text does not have the format, if any.
pub fn validate(format: &str, text: &str) -> Vec<String> {
    let name = format.strip_suffix("Prefix");
    let masked = if name.is_some() { formats::mask_trailing_dash(text) } else { text.into() };
    if let Some(check) = formats::by_name(name.unwrap_or(format)) {
        return check(&masked);
    }
    let wrong = match format {
        "uri" => crate::library::url::parse(text).err(),
        "uuid" => (!is_uuid(text)).then(|| "does not match the UUID format".to_owned()),
        "byte" => (!is_base64(text)).then(|| "invalid base64".to_owned()),
        "date" => (!is_date(text)).then(|| "invalid date".to_owned()),
        _ => (!is_datetime(text)).then(|| "invalid datetime".to_owned()),
    };
    wrong.into_iter().collect()
}

fn is_uuid(text: &str) -> bool {
    // Each hyphen is optional.
    let mut rest = text;
    for (i, length) in [8, 4, 4, 4, 12].into_iter().enumerate() {
        rest = rest.strip_prefix('-').filter(|_| i > 0).unwrap_or(rest);
        match rest.get(..length) {
            Some(digits) if digits.bytes().all(|b| b.is_ascii_hexdigit()) => rest = &rest[length..],
            _ => return false,
        }
    }
    rest.is_empty()
}

fn is_base64(text: &str) -> bool {
    let digits = text.trim_end_matches('=');
    let allowed = |b: u8| b.is_ascii_alphanumeric() || b == b'+' || b == b'/';
    !text.is_empty() && text.len().is_multiple_of(4) && text.len() - digits.len() < 3 && digits.bytes().all(allowed)
}

fn is_date(text: &str) -> bool {
    text.len() == 10 && Timestamp::parse(&format!("{text}T00:00:00Z")).is_ok()
}

fn is_datetime(text: &str) -> bool {
    let upper = text.to_ascii_uppercase();
    upper.split_once('T').is_some_and(|(date, _)| is_date(date)) && Timestamp::parse(&upper).is_ok()
}
