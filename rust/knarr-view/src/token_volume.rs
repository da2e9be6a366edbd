//! Masks the random name of the ServiceAccount token volume in pods. That name is often the only difference between the
//! specs of replicas, so masking it lets them share their interned texts.

use std::sync::LazyLock;

use memchr::memmem::Finder;

const SUFFIX_BYTES: usize = 5;
/// The JSON that follows the name's random suffix, in the volume and in its mounts. Neither text can occur in a map of
/// labels, so labels are never masked by mistake.
const AFTER_SUFFIX: [&[u8]; 2] = [br#"","projected":{"#, br#"","readOnly":true"#];

static BEFORE_SUFFIX: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(r#"{"name":"kube-api-access-"#));

/// Replaces the random part of the volume's name by `xxxxx` in the JSON of pods, in the volume and in its mounts.
pub fn mask_token_volumes(mut json: &mut [u8]) {
    while let Some(found) = BEFORE_SUFFIX.find(json) {
        json = &mut json[found + BEFORE_SUFFIX.needle().len()..];
        if let Some((suffix, after)) = json.split_at_mut_checked(SUFFIX_BYTES)
            && suffix.iter().all(u8::is_ascii_alphanumeric)
            && AFTER_SUFFIX.iter().any(|expected| after.starts_with(expected))
        {
            suffix.fill(b'x');
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_token_volume_and_its_mounts_are_masked() {
        for (rest, masked) in [
            (r#"b7k2q","projected":{}}"#, true),
            (r#"b7k2q","readOnly":true}"#, true),
            (r#"b7k2q","readOnly":"true"}"#, false),
            (r#"b7k2q","ephemeral":{}}"#, false),
            (r#"b7k2q9","projected":{}}"#, false),
            ("b7", false),
        ] {
            let given = format!(r#"{{"name":"kube-api-access-{rest}"#).repeat(2);
            let mut json = given.clone().into_bytes();
            mask_token_volumes(&mut json);
            let expected = if masked { given.replace("b7k2q", "xxxxx") } else { given };
            assert_eq!(String::from_utf8_lossy(&json), expected);
        }
    }
}
