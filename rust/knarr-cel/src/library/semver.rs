//! Semantic versions: `1.2.3-rc.1+build`.

use knarr_value::quote;
use std::cmp::Ordering;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Semver {
    /// The major, minor and patch versions.
    pub numbers: [u64; 3],
    pre_release: Vec<PreRelease>,
}

/// A pre-release identifier. Numeric ones sort before alphanumeric ones.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum PreRelease {
    Number(u64),
    Word(String),
}

type Result<T> = std::result::Result<T, String>;

fn parse_number(text: &str, what: &str) -> Result<u64> {
    if text.is_empty() || !text.bytes().all(|b| b.is_ascii_digit()) {
        return Err(format!("Invalid character(s) found in {what} number {}", quote(text)));
    }
    if text.len() > 1 && text.starts_with('0') {
        let (first, rest) = what.split_at(1);
        return Err(format!("{}{rest} number must not contain leading zeroes {}", first.to_uppercase(), quote(text)));
    }
    text.parse().map_err(|_| format!("strconv.ParseUint: parsing {}: value out of range", quote(text)))
}

fn is_identifier(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
}

impl Semver {
    pub fn parse(text: &str) -> Result<Self> {
        if text.is_empty() {
            return Err("Version string empty".to_owned());
        }
        let parts: Vec<&str> = text.splitn(3, '.').collect();
        let [major, minor, rest] = parts[..] else {
            return Err("No Major.Minor.Patch elements found".to_owned());
        };
        let (major, minor) = (parse_number(major, "major")?, parse_number(minor, "minor")?);
        let (rest, build) = rest.split_once('+').map_or((rest, None), |(rest, build)| (rest, Some(build)));
        let (patch, pre_release) =
            rest.split_once('-').map_or((rest, None), |(patch, pre_release)| (patch, Some(pre_release)));
        let numbers = [major, minor, parse_number(patch, "patch")?];
        let pre_release =
            pre_release.into_iter().flat_map(|b| b.split('.')).map(parse_pre_release).collect::<Result<_>>()?;
        for part in build.into_iter().flat_map(|b| b.split('.')) {
            if part.is_empty() {
                return Err("Build meta data is empty".to_owned());
            }
            if !is_identifier(part) {
                return Err(format!("Invalid character(s) found in build meta data {}", quote(part)));
            }
        }
        Ok(Self { numbers, pre_release })
    }

    /// Like `parse`, but also accepts `v1.2` and `01.2.3`.
    pub fn parse_loosely(text: &str) -> Result<Self> {
        let text = text.trim_prefix('v');
        let mut parts: Vec<String> = text.splitn(3, '.').map(trim_leading_zeros).collect();
        if parts.len() < 3 && parts.last().is_some_and(|last| last.contains(['+', '-'])) {
            return Err("short version cannot contain PreRelease/Build meta data".to_owned());
        }
        parts.resize(3, "0".to_owned());
        Self::parse(&parts.join("."))
    }
}

fn trim_leading_zeros(part: &str) -> String {
    let rest = part.trim_start_matches('0');
    match rest.as_bytes().first() {
        _ if part.len() < 2 => part.to_owned(),
        Some(b) if b.is_ascii_digit() => rest.to_owned(),
        _ => format!("0{rest}"),
    }
}

fn parse_pre_release(text: &str) -> Result<PreRelease> {
    match text {
        "" => Err("Prerelease is empty".to_owned()),
        _ if text.bytes().all(|b| b.is_ascii_digit()) => {
            if text.len() > 1 && text.starts_with('0') {
                return Err(format!("Numeric PreRelease version must not contain leading zeroes {}", quote(text)));
            }
            parse_number(text, "patch").map(PreRelease::Number)
        }
        _ if is_identifier(text) => Ok(PreRelease::Word(text.to_owned())),
        _ => Err(format!("Invalid character(s) found in prerelease {}", quote(text))),
    }
}

/// A release sorts after its pre-releases. Build metadata is ignored.
impl Ord for Semver {
    fn cmp(&self, other: &Self) -> Ordering {
        self.numbers.cmp(&other.numbers).then_with(|| {
            match (self.pre_release.is_empty(), other.pre_release.is_empty()) {
                (false, false) => self.pre_release.cmp(&other.pre_release),
                (none, other) => none.cmp(&other),
            }
        })
    }
}

impl PartialOrd for Semver {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_ordered() {
        let order = ["0.9.9", "1.0.0-1", "1.0.0-alpha", "1.0.0-alpha.1", "1.0.0-beta", "1.0.0", "1.0.1", "1.10.0"];
        let versions: Vec<Semver> = order.iter().map(|v| Semver::parse(v).unwrap()).collect();
        assert!(versions.is_sorted_by(|a, b| a < b));
        assert_eq!(Semver::parse("1.0.0+a"), Semver::parse("1.0.0+b"));
        assert_eq!(Semver::parse_loosely("v01.2"), Semver::parse("1.2.0"));
    }

    #[test]
    fn errors_are_those_of_the_library() {
        for (text, error) in [
            ("", "Version string empty"),
            ("1.2", "No Major.Minor.Patch elements found"),
            ("a.2.3", r#"Invalid character(s) found in major number "a""#),
            ("1.02.3", r#"Minor number must not contain leading zeroes "02""#),
            ("1.2.3-", "Prerelease is empty"),
        ] {
            assert_eq!(Semver::parse(text).unwrap_err(), error);
        }
    }
}
