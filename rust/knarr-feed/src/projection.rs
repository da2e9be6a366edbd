//! The fields of Services, EndpointSlices and Nodes that an agent reads, as the parts of an [`Object`], and back.
//!
//! | key | value |
//! | --- | --- |
//! | 0 | the uid |
//! | 1 | the other fields, as JSON |
//! | 2 | an EndpointSlice's trigger time, which changes with every endpoint |
//! | 3, address, occurrence | an endpoint |
//!
//! An agent that reads a further field must find it here first. `tests/cluster/network/test_differences.py` compares
//! what the agent makes of whole and of projected objects.

use std::collections::BTreeMap;
use std::net::IpAddr;

use knarr_value::time::Timestamp;
use knarr_value::{Value, json, value};

use crate::codec::{Malformed, Reader, put_bytes, put_number};
use crate::object::{Object, UID};

const FIELDS: &[u8] = &[1];
const TRIGGERED: &[u8] = &[2];
const ENDPOINT: u8 = 3;

const TRIGGER_TIME: [&str; 3] = ["metadata", "annotations", "endpoints.kubernetes.io/last-change-trigger-time"];

const SERVICE_FIELDS: &[&[&str]] = &[
    &["metadata", "creationTimestamp"],
    &["metadata", "labels", "service.kubernetes.io/service-proxy-name"],
    &["metadata", "annotations", "service.beta.kubernetes.io/load-balancer-source-ranges"],
    &["metadata", "annotations", "knarr.dev/underscore-name"],
    &["metadata", "annotations", "knarr.dev/healthy-first"],
    &["spec"],
    &["status"],
];
const SLICE_FIELDS: &[&[&str]] = &[
    &["metadata", "labels", "kubernetes.io/service-name"],
    &["metadata", "labels", "service.kubernetes.io/headless"],
    &["metadata", "labels", "endpointslice.kubernetes.io/managed-by"],
    &["addressType"],
    &["ports"],
];
const NODE_FIELDS: &[&[&str]] = &[
    &["metadata", "annotations", "knarrPodLink"],
    &["metadata", "annotations", "alpha.kubernetes.io/provided-node-ip"],
    &["spec", "podCIDR"],
    &["spec", "podCIDRs"],
    &["status", "addresses"],
];

// The flags of an endpoint. The last three say that a field follows.
const READY: u8 = 1;
const SERVING: u8 = 2;
const TERMINATING: u8 = 4;
const HAS_NODE: u8 = 8;
const HAS_HOSTNAME: u8 = 16;
const HAS_HINTS: u8 = 32;
const TEXTS: [(u8, &str); 2] = [(HAS_NODE, "nodeName"), (HAS_HOSTNAME, "hostname")];
const HINTS: [&str; 2] = ["forZones", "forNodes"];

// The forms of an address.
const AS_TEXT: u8 = 0;
const AS_IPV4: u8 = 4;
const AS_IPV6: u8 = 6;

/// A kind that has a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Services,
    EndpointSlices,
    Nodes,
}

impl Kind {
    pub const ALL: [Self; 3] = [Self::Services, Self::EndpointSlices, Self::Nodes];

    /// The kind whose collection has exactly this path.
    pub fn from_path(path: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.path() == path)
    }

    pub fn path(self) -> &'static str {
        ["/api/v1/services", "/apis/discovery.k8s.io/v1/endpointslices", "/api/v1/nodes"][self as usize]
    }

    pub fn group(self) -> &'static str {
        ["", "discovery.k8s.io", ""][self as usize]
    }

    pub fn plural(self) -> &'static str {
        ["services", "endpointslices", "nodes"][self as usize]
    }

    pub(crate) fn name(self) -> &'static str {
        ["Service", "EndpointSlice", "Node"][self as usize]
    }

    pub(crate) fn api_version(self) -> &'static str {
        ["v1", "discovery.k8s.io/v1", "v1"][self as usize]
    }

    /// Reduces an object to what agents read. The result does not depend on the resourceVersion.
    pub(crate) fn project(self, whole: &Value) -> Object {
        let mut fields = value!({});
        for path in [SERVICE_FIELDS, SLICE_FIELDS, NODE_FIELDS][self as usize] {
            if let Some(found) = whole.path(path) {
                fields.set_path(path, found.clone());
            }
        }
        let mut parts = BTreeMap::from([(UID.to_vec(), whole.str_at(&["metadata", "uid"]).as_bytes().to_vec())]);
        match self {
            Self::Services => _ = fields.remove_path(&["spec", "selector"]),
            Self::EndpointSlices => {
                parts.extend(encode_time(whole.str_at(&TRIGGER_TIME)).map(|time| (TRIGGERED.to_vec(), time)));
                add_endpoints(whole.list_at(&["endpoints"]), &mut parts);
            }
            Self::Nodes => {
                if let Some(addresses) = fields.path_mut(&["status", "addresses"]).and_then(Value::as_list_mut) {
                    addresses.retain(|each| matches!(each.str_at(&["type"]), "InternalIP" | "ExternalIP"));
                }
            }
        }
        parts.insert(FIELDS.to_vec(), json::to_vec(&fields));
        Object::from_parts(&parts)
    }

    /// An object with only its type and identity, in the order in which a server writes them.
    pub(crate) fn identity(self, name: &str, uid: &str, version: u64) -> Value {
        let (namespace, name) = name.split_once('/').unwrap_or(("", name));
        let mut metadata = value!({"name": name});
        if !namespace.is_empty() {
            metadata.set_path(&["namespace"], namespace);
        }
        metadata.set_path(&["uid"], uid);
        metadata.set_path(&["resourceVersion"], version.to_string());
        let (kind, api_version) = (self.name(), self.api_version());
        value!({"kind": kind, "apiVersion": api_version, "metadata": metadata})
    }

    /// Turns a projection into an ordinary object. A placeholder has the field `omitted`, and an empty spec.
    pub(crate) fn expand(self, name: &str, object: &Object, version: u64) -> Result<Value, Malformed> {
        let mut parts = object.parts();
        let uid = parts.next().and_then(|(_, uid)| std::str::from_utf8(uid).ok());
        let mut whole = self.identity(name, uid.ok_or(Malformed("an object has no uid"))?, version);
        let Some((_, fields)) = parts.next() else {
            whole.set_path(&["spec"], value!({}));
            whole.set_path(&["omitted"], true);
            return Ok(whole);
        };
        let mut fields = json::from_slice(fields).map_err(|_| Malformed("an object's fields are not JSON"))?;
        for (key, value) in fields.remove_path(&["metadata"]).unwrap_or_default().entries() {
            whole.set_path(&["metadata", key], value.clone());
        }
        for (key, value) in fields.make_map().iter_mut() {
            whole.set_path(&[key], value.take());
        }
        let mut endpoints = Vec::new();
        for (key, value) in parts {
            match key {
                TRIGGERED => whole.set_path(&TRIGGER_TIME, decode_time(Reader(value))?),
                [ENDPOINT, address @ ..] => endpoints.push(decode_endpoint(Reader(address), Reader(value))?),
                _ => {} // a part that a later release has added
            }
        }
        if self == Self::EndpointSlices {
            whole.set_path(&["endpoints"], endpoints);
        }
        Ok(whole)
    }
}

/// Encodes seconds and microseconds. None for an invalid time, which users can write.
fn encode_time(text: &str) -> Option<Vec<u8>> {
    let time = Timestamp::parse(text).ok().filter(Timestamp::is_rfc3339)?;
    let mut out = Vec::new();
    put_number(&mut out, time.seconds.try_into().ok()?);
    put_number(&mut out, (time.nanos / 1_000).into());
    Some(out)
}

fn decode_time(mut reader: Reader<'_>) -> Result<Value, Malformed> {
    let seconds = reader.number()?;
    let time = Timestamp { seconds, nanos: reader.number::<u32>()?.min(999_999) * 1_000 };
    if time.is_rfc3339() { Ok(time.rfc3339_micros().into()) } else { Err(Malformed("a time is out of range")) }
}

/// Adds a part for each endpoint. Only its first address counts, because the API gives the others no meaning.
fn add_endpoints(endpoints: &[Value], parts: &mut BTreeMap<Vec<u8>, Vec<u8>>) {
    // A slice may list an address twice, for example while a new pod has the address of a terminating one.
    let mut occurrences = BTreeMap::<&str, u16>::new();
    for endpoint in endpoints {
        let Some(address) = endpoint.list_at(&["addresses"]).first().and_then(Value::as_str) else { continue };
        let mut key = vec![ENDPOINT];
        encode_address(address, &mut key);
        let occurrence = occurrences.entry(address).or_default();
        if *occurrence > 0 {
            key.extend(occurrence.to_be_bytes());
        }
        *occurrence = occurrence.saturating_add(1);
        parts.insert(key, encode_endpoint(endpoint));
    }
}

/// Writes an IP address in binary, unless that would change its text.
fn encode_address(text: &str, out: &mut Vec<u8>) {
    match text.parse::<IpAddr>().ok().filter(|address| address.to_string() == text) {
        Some(IpAddr::V4(address)) => out.extend([AS_IPV4].into_iter().chain(address.octets())),
        Some(IpAddr::V6(address)) => out.extend([AS_IPV6].into_iter().chain(address.octets())),
        None => {
            out.push(AS_TEXT);
            put_bytes(out, text.as_bytes());
        }
    }
}

fn encode_endpoint(endpoint: &Value) -> Vec<u8> {
    let mut out = vec![0];
    for (flag, name, default) in
        [(READY, "ready", true), (SERVING, "serving", true), (TERMINATING, "terminating", false)]
    {
        if endpoint.path(&["conditions", name]).and_then(Value::as_bool).unwrap_or(default) {
            out[0] |= flag;
        }
    }
    for (flag, field) in TEXTS {
        let text = endpoint.str_at(&[field]);
        if !text.is_empty() {
            out[0] |= flag;
            put_bytes(&mut out, text.as_bytes());
        }
    }
    let hints = HINTS.map(|field| endpoint.list_at(&["hints", field]));
    if hints.iter().any(|names| !names.is_empty()) {
        out[0] |= HAS_HINTS;
        for names in hints {
            put_number(&mut out, names.len() as u64);
            names.iter().for_each(|hint| put_bytes(&mut out, hint.str_at(&["name"]).as_bytes()));
        }
    }
    out
}

fn decode_endpoint(mut key: Reader<'_>, mut fields: Reader<'_>) -> Result<Value, Malformed> {
    let address = match key.byte()? {
        AS_IPV4 => IpAddr::from(key.array::<4>()?).to_string(),
        AS_IPV6 => IpAddr::from(key.array::<16>()?).to_string(),
        _ => key.text()?.to_owned(),
    };
    let flags = fields.byte()?;
    let [ready, serving, terminating] = [READY, SERVING, TERMINATING].map(|flag| flags & flag != 0);
    let conditions = value!({"ready": ready, "serving": serving, "terminating": terminating});
    let mut endpoint = value!({"addresses": [address], "conditions": conditions});
    for (_, field) in TEXTS.into_iter().filter(|(flag, _)| flags & flag != 0) {
        endpoint.set_path(&[field], fields.text()?);
    }
    for field in HINTS.into_iter().filter(|_| flags & HAS_HINTS != 0) {
        let count: usize = fields.number()?;
        let names = (0..count).map(|_| fields.text().map(|name| value!({"name": name})));
        endpoint.set_path(&["hints", field], names.collect::<Result<Vec<_>, _>>()?);
    }
    Ok(endpoint)
}
