//! A URL has one meaning: the parts of a well-formed path lead to the same parts again, and no parameter has two values.

use http::Method;

use crate::request_info::{RequestInfo, ResourcePath};

const METHODS: [Method; 7] =
    [Method::GET, Method::HEAD, Method::POST, Method::PUT, Method::PATCH, Method::DELETE, Method::OPTIONS];

pub fn run(data: &[u8]) {
    let Ok(url) = std::str::from_utf8(data) else { return };
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    for method in &METHODS {
        let info = RequestInfo::parse(method, path, query);
        info.attributes();
        assert!(info.query.all("fieldSelector").count() <= 1);
        let (Some(found), Some(segments)) = (&info.resource, info.segments()) else { continue };
        let canonical: String = segments.iter().map(|segment| escaped(segment)).collect();
        let again = RequestInfo::parse(method, &canonical, query);
        assert_eq!(again.resource.as_ref().map(ResourcePath::to_static), Some(found.to_static()), "{canonical}");
        assert_eq!((again.verb, again.selected_name()), (info.verb, info.selected_name()));
    }
}

/// A slash, and the segment with every byte escaped.
fn escaped(segment: &str) -> String {
    "/".to_owned() + &segment.bytes().map(|byte| format!("%{byte:02x}")).collect::<String>()
}

pub fn seeds() -> Vec<Vec<u8>> {
    let literals = crate::string_literals(include_str!("../../../rust/knarr-gateway/src/request_info.rs"));
    let as_url = |text: Vec<u8>| if text.starts_with(b"/") { text } else { [b"/api/v1/pods?", &text[..]].concat() };
    literals.into_iter().map(as_url).collect()
}
