//! A compact form of object uids.

/// An object's uid. The canonical form takes 16 bytes. Owner references may contain any text, which is stored
/// unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Uid {
    Uuid([u8; 16]),
    Other(Box<str>),
}

impl Uid {
    pub fn new(text: &str) -> Self {
        Self::parse_uuid(text.as_bytes()).map_or_else(|| Self::Other(text.into()), Self::Uuid)
    }

    /// Parses only the lower-case 8-4-4-4-12 form, because other spellings would not round-trip.
    fn parse_uuid(text: &[u8]) -> Option<[u8; 16]> {
        if text.len() != 36 {
            return None;
        }
        let mut bytes = [0_u8; 16];
        let mut nibbles = 0;
        for (i, &c) in text.iter().enumerate() {
            if matches!(i, 8 | 13 | 18 | 23) {
                if c != b'-' {
                    return None;
                }
                continue;
            }
            let digit = match c {
                b'0'..=b'9' => c - b'0',
                b'a'..=b'f' => c - b'a' + 10,
                _ => return None,
            };
            bytes[nibbles / 2] |= digit << if nibbles % 2 == 0 { 4 } else { 0 };
            nibbles += 1;
        }
        Some(bytes)
    }
}

impl std::fmt::Display for Uid {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Other(text) => f.write_str(text),
            Self::Uuid(bytes) => {
                let mut text = [b'-'; 36];
                let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
                for (at, digit) in (0..36).filter(|at| !matches!(at, 8 | 13 | 18 | 23)).zip(digits) {
                    text[at] = b"0123456789abcdef"[usize::from(digit)];
                }
                f.write_str(std::str::from_utf8(&text).map_err(|_| std::fmt::Error)?)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prints_what_it_read() {
        let uuid = "0b5e1c2d-aaaa-4fff-8000-00000000000a";
        assert!(matches!(Uid::new(uuid), Uid::Uuid(_)));
        for text in
            [uuid, "", "not-a-uuid", "0B5E1C2D-aaaa-4fff-8000-00000000000a", "0b5e1c2d-aaaa-4fff-8000-00000000000-"]
        {
            assert_eq!(Uid::new(text).to_string(), text);
        }
    }
}
