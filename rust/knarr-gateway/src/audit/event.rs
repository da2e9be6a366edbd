//! Writes the parts of an audit.k8s.io/v1 Event as JSON, in Kubernetes' field order. The text is written by hand for
//! speed, because this runs for every request.

use std::cell::RefCell;
use std::io::Write as _;
use std::net::IpAddr;

use http::HeaderMap;
use http::header::USER_AGENT;
use knarr_authz::Target;
use knarr_base::{User, WallTime};
use knarr_value::json::write_str;
use knarr_value::{Str, Value};

const USER_AGENT_BYTES_MAX: usize = 1024;

thread_local! {
    /// Caches the last formatted timestamp, in whole seconds and without the trailing `Z`.
    static SECOND: RefCell<(i64, String)> = const { RefCell::new((i64::MIN, String::new())) };
}

/// The id, URI, verb and source of a request. A request from within the process has no address.
pub(super) struct Origin<'a> {
    pub id: &'a [u8],
    pub uri: &'a str,
    pub verb: &'a str,
    pub headers: Option<&'a HeaderMap>,
    pub address: Option<IpAddr>,
}

/// Appends `before`, and then a string.
pub(super) fn write_field(before: &str, text: &str, out: &mut Vec<u8>) {
    out.extend_from_slice(before.as_bytes());
    write_str(text, out);
}

/// Replaces the comma after the last item, if there is one, by a closing bracket.
pub(super) fn close_bracket(bracket: u8, out: &mut Vec<u8>) {
    out.pop_if(|last| *last == b',');
    out.push(bracket);
}

/// Writes a JSON member and its trailing comma, unless the value is empty.
fn write_member(name: &str, text: &str, out: &mut Vec<u8>) {
    if !text.is_empty() {
        write_field(name, text, out);
        out.push(b',');
    }
}

fn write_strings(texts: &[String], out: &mut Vec<u8>) {
    out.push(b'[');
    for text in texts {
        write_str(text, out);
        out.push(b',');
    }
    close_bracket(b']', out);
    out.push(b',');
}

pub(super) fn write_user(user: Option<&User>, out: &mut Vec<u8>) {
    out.push(b'{');
    if let Some(user) = user {
        write_member("\"username\":", &user.name, out);
        write_member("\"uid\":", &user.uid, out);
        if !user.groups.is_empty() {
            out.extend_from_slice(b"\"groups\":");
            write_strings(&user.groups, out);
        }
        if !user.extra.is_empty() {
            out.extend_from_slice(b"\"extra\":{");
            for (key, values) in &user.extra {
                write_str(key, out);
                out.push(b':');
                write_strings(values, out);
            }
            close_bracket(b'}', out);
        }
    }
    close_bracket(b'}', out);
}

/// Writes sourceIPs and userAgent. The last address is the connection's; the client may have forged the others.
pub(super) fn write_source(origin: &Origin<'_>, out: &mut Vec<u8>) {
    let Some(headers) = origin.headers else { return };
    if let Some(address) = origin.address {
        let mut claimed = claimed_addresses(headers);
        claimed.pop_if(|last| *last == address.to_canonical());
        out.extend_from_slice(b",\"sourceIPs\":[");
        for address in claimed.into_iter().chain([address.to_canonical()]) {
            // Writing to a Vec cannot fail.
            let _ = write!(out, "\"{address}\",");
        }
        close_bracket(b']', out);
    }
    match headers.get(USER_AGENT).map_or_default(|agent| agent.as_bytes()) {
        [] => {}
        agent if agent.len() <= USER_AGENT_BYTES_MAX => {
            write_field(",\"userAgent\":", &String::from_utf8_lossy(agent), out)
        }
        agent => {
            let start = String::from_utf8_lossy(&agent[..USER_AGENT_BYTES_MAX]);
            write_field(",\"userAgent\":", &format!("{start}...TRUNCATED"), out);
        }
    }
}

/// The addresses in X-Forwarded-For and X-Real-Ip. Source: apimachinery `pkg/util/net.SourceIPs`.
fn claimed_addresses(headers: &HeaderMap) -> Vec<IpAddr> {
    static FORWARDED_FOR: http::HeaderName = http::HeaderName::from_static("x-forwarded-for");
    static REAL_IP: http::HeaderName = http::HeaderName::from_static("x-real-ip");
    let text = |name: &http::HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let parse = |text: &str| text.trim().parse::<IpAddr>().ok().map(|address| address.to_canonical());
    let mut found: Vec<IpAddr> =
        text(&FORWARDED_FOR).into_iter().flat_map(|list| list.split(',')).filter_map(parse).collect();
    let real = text(&REAL_IP).and_then(parse).filter(|address| !found.contains(address));
    found.extend(real);
    found
}

/// Appends `before`, and then the time with microseconds.
pub(super) fn write_time(before: &str, time: WallTime, out: &mut Vec<u8>) {
    out.extend_from_slice(before.as_bytes());
    out.push(b'"');
    SECOND.with_borrow_mut(|(second, text)| {
        if *second != time.0.div_euclid(1_000_000) {
            (*second, *text) = (time.0.div_euclid(1_000_000), time.rfc3339());
            text.pop();
        }
        out.extend_from_slice(text.as_bytes());
    });
    let mut fraction = *b".000000Z\"";
    let mut micros = time.0.rem_euclid(1_000_000);
    for digit in fraction[1..7].iter_mut().rev() {
        *digit += (micros % 10) as u8;
        micros /= 10;
    }
    out.extend_from_slice(&fraction);
}

/// An event's `objectRef`: the object that the request targets.
#[derive(Default)]
pub(super) struct ObjectRef {
    resource: Str,
    namespace: Str,
    name: Str,
    uid: Str,
    group: Str,
    version: Str,
    resource_version: Str,
    subresource: Str,
}

impl ObjectRef {
    pub fn new(target: &Target<'_>, version: &str) -> Option<Self> {
        let Target::Resource { group, resource, subresource, namespace, name, .. } = *target else { return None };
        Some(Self {
            resource: resource.into(),
            namespace: namespace.into(),
            name: name.into(),
            group: group.into(),
            version: version.into(),
            subresource: subresource.into(),
            ..Self::default()
        })
    }

    /// Fills in the fields that are still empty, from the metadata of the body.
    pub fn fill_from_body(&mut self, object: &Value) {
        let Some(metadata) = object.get("metadata") else { return };
        for (known, field) in [
            (&mut self.namespace, "namespace"),
            (&mut self.name, "name"),
            (&mut self.uid, "uid"),
            (&mut self.resource_version, "resourceVersion"),
        ] {
            if known.is_empty() {
                *known = metadata.str_at(&[field]).into();
            }
        }
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(b",\"objectRef\":{");
        write_member("\"resource\":", &self.resource, out);
        write_member("\"namespace\":", &self.namespace, out);
        write_member("\"name\":", &self.name, out);
        write_member("\"uid\":", &self.uid, out);
        write_member("\"apiGroup\":", &self.group, out);
        write_member("\"apiVersion\":", &self.version, out);
        write_member("\"resourceVersion\":", &self.resource_version, out);
        write_member("\"subresource\":", &self.subresource, out);
        close_bracket(b'}', out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_those_of_the_clock_type() {
        for micros in [0, 7, 999_999, 1_000_000, 1_795_465_458_012_340] {
            let mut out = Vec::new();
            write_time("", WallTime(micros), &mut out);
            assert_eq!(out, format!("\"{}\"", WallTime(micros).rfc3339_micros()).into_bytes());
        }
    }
}
