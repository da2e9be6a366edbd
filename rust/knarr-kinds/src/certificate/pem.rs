//! Reads PEM text in one pass. Like Go's `encoding/pem`, it skips malformed blocks and the text between blocks.

use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine, alphabet};
use x509_parser::prelude::{FromDer, X509Certificate};

pub const CERTIFICATE: &str = "CERTIFICATE";
const BEGIN: &str = "-----BEGIN ";
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));

pub struct Block<'a> {
    pub label: &'a str,
    pub has_headers: bool,
    pub der: Vec<u8>,
}

pub fn blocks(text: &str) -> impl Iterator<Item = Block<'_>> {
    let parts = text.split("\n-----END ");
    parts.clone().zip(parts.skip(1)).filter_map(|(before, after)| parse_block(before, after))
}

/// Parses one block. `before` and `after` are the texts on either side of the block's `-----END ` marker.
fn parse_block<'a>(before: &'a str, after: &'a str) -> Option<Block<'a>> {
    let (skipped, block) = before.rsplit_once(BEGIN)?;
    let label = leading_label(block)?;
    if !(skipped.is_empty() || skipped.ends_with('\n')) || leading_label(after)? != label {
        return None;
    }
    let mut lines = block.lines().skip(1).peekable();
    let has_headers = lines.peek().is_some_and(|line| line.contains(':'));
    let body = lines.skip_while(|line| line.contains(':')).flat_map(str::bytes);
    let encoded: Vec<u8> = body.filter(|byte| !b" \t\r".contains(byte)).collect();
    Some(Block { label, has_headers, der: BASE64.decode(encoded).ok()? })
}

fn leading_label(text: &str) -> Option<&str> {
    text.lines().next()?.trim_end_matches([' ', '\t', '\r']).strip_suffix("-----")
}

impl Block<'_> {
    /// Parses the block's content. As in Go, a serial number may be zero but not negative, and no extension may repeat.
    pub fn certificate(&self) -> Option<X509Certificate<'_>> {
        let (rest, certificate) = X509Certificate::from_der(&self.der).ok()?;
        let is_valid = rest.is_empty()
            && certificate.raw_serial().first().is_some_and(|byte| *byte < 0x80)
            && certificate.extensions_map().is_ok()
            && certificate.basic_constraints().is_ok()
            && certificate.subject_alternative_name().is_ok();
        is_valid.then_some(certificate)
    }
}
