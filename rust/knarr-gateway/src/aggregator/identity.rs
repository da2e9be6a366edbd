//! The headers that tell an aggregated API server who the user is. Source: client-go `transport/round_trippers.go`.

use std::fmt::Write as _;

use http::{HeaderMap, HeaderName, HeaderValue};
use knarr_base::User;
use knarr_machinery::Status;

/// Adds the headers that name the user. Errors: 400 if a value cannot be sent unchanged in a header.
pub fn add_user_headers(headers: &mut HeaderMap, user: &User) -> Result<(), Status> {
    let mut add = |name: &str, text: &str| {
        let value = HeaderValue::from_bytes(text.as_bytes()).ok().filter(|_| text.trim_ascii() == text);
        let added =
            HeaderName::try_from(name).ok().zip(value).and_then(|(name, value)| headers.try_append(name, value).ok());
        added.map(drop).ok_or_else(|| Status::bad_request(format!("{text:?} cannot be sent in the header {name}")))
    };
    add("X-Remote-User", &user.name)?;
    if !user.uid.is_empty() {
        add("X-Remote-Uid", &user.uid)?;
    }
    user.groups.iter().try_for_each(|group| add("X-Remote-Group", group))?;
    user.extra
        .iter()
        .try_for_each(|(key, values)| values.iter().try_for_each(|value| add(&extra_header_name(key), value)))
}

/// Percent-encodes a key into a header name. Capitals are encoded too, because the server lowercases the name.
fn extra_header_name(key: &str) -> String {
    let mut name = "X-Remote-Extra-".to_owned();
    for byte in key.bytes() {
        if byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-._".contains(&byte) {
            name.push(char::from(byte));
        } else {
            // Writing to a String cannot fail.
            let _ = write!(name, "%{byte:02X}");
        }
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_extras_are_percent_encoded() {
        assert_eq!(extra_header_name("example.com/Team 1%"), "X-Remote-Extra-example.com%2F%54eam%201%25");
    }

    #[test]
    fn a_name_that_a_header_would_change_is_rejected() {
        let send =
            |name: &str| add_user_headers(&mut HeaderMap::new(), &User { name: name.to_owned(), ..User::default() });
        for name in [" admin", "admin\t", "a\r\nX-Remote-Group: system:masters"] {
            assert_eq!(send(name).expect_err(name).code, 400);
        }
        assert!(send("Zoë Lee").is_ok());
    }
}
