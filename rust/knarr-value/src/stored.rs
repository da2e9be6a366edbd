//! The stored form of an object: a header that selectors and indexes can read directly, then canonical JSON with a gap.
//!
//! ```text
//! offset  0       1      2..6     6..10   10..14     14..18     18..34  34..                                         json_at..
//!         format  flags  json_at  hole    fields_at  owners_at  uid     version, labels, then fields, then owners    {"metadata":{...
//! ```
//!
//! Numbers are little-endian u32. A string is a LEB128 length followed by its bytes. Labels and fields are pairs of
//! strings, and owners are 16 bytes each. The version is a string: the API version that the object is stored in.
//! Records of format 1 have no version.
//!
//! The gap is for the revision, which is not known before the write is committed. Also, if the revision were stored, a
//! no-op write would look like a change. So the JSON contains `"resourceVersion":""`, and `hole` is the offset of the
//! empty value from `json_at`.
//!
//! The stored JSON begins with `{"metadata":{` and contains neither kind nor apiVersion. A response starts with the
//! kind and the requested apiVersion. Then come the JSON before the gap, the revision, and the JSON after the gap.

use crate::{Error, Result, Str, Value, json, selector::Labels};
use std::borrow::Cow;
use std::fmt::Display;

/// The record formats, without and with an API version.
const PLAIN: u8 = 1;
const VERSIONED: u8 = 2;
const FIXED_HEADER_BYTES: usize = 34;
const DELETING: u8 = 1;
const FINALIZERS: u8 = 2;

/// The properties of an object that can be read without parsing its JSON. Its name and namespace are in its key.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Header {
    /// The API version in which the object is stored; empty if the version is not recorded.
    pub version: Str,
    /// The object's uid, packed by [`uid_bytes`].
    pub uid: [u8; 16],
    pub labels: Vec<(Str, Str)>,
    pub owners: Vec<[u8; 16]>,
    /// Selectable fields beyond metadata.name and metadata.namespace.
    pub fields: Vec<(Str, Str)>,
    /// Offset of the revision inside the JSON part.
    pub hole: u32,
    /// Whether metadata.deletionTimestamp is set.
    pub deleting: bool,
    /// Whether the object has finalizers.
    pub finalizers: bool,
}

/// Packs a uid into 16 bytes. A canonical UUID is parsed. An owner reference may contain any other string as its uid.
/// Such a string is hashed, with the same result in every process.
pub fn uid_bytes(text: &str) -> [u8; 16] {
    fn parse_uuid(text: &[u8]) -> Option<[u8; 16]> {
        let mut out = [0; 16];
        let (mut n, mut at) = (0, 0);
        while at < text.len() {
            if matches!(at, 8 | 13 | 18 | 23) {
                if text[at] != b'-' {
                    return None;
                }
                at += 1;
                continue;
            }
            let digit = |b: &u8| match b {
                b'0'..=b'9' => Some(b - b'0'),
                b'a'..=b'f' => Some(b - b'a' + 10),
                _ => None,
            };
            *out.get_mut(n)? = digit(text.get(at)?)? << 4 | digit(text.get(at + 1)?)?;
            n += 1;
            at += 2;
        }
        (n == 16).then_some(out)
    }
    parse_uuid(text.as_bytes()).unwrap_or_else(|| {
        // Hash with 128-bit FNV-1a, which is stable. Collisions gain an attacker nothing: the uid comes from a user
        // who may write the object anyway.
        let hash = text.bytes().fold(0x6c62_272e_07bb_0142_62b8_2175_6295_c58du128, |h, b| {
            (h ^ u128::from(b)).wrapping_mul(0x0000_0000_0100_0000_0000_0000_0000_013b)
        });
        hash.to_le_bytes()
    })
}

fn put_length_prefixed(out: &mut Vec<u8>, text: &str) {
    let mut n = text.len();
    while n >= 0x80 {
        out.push(n as u8 | 0x80);
        n >>= 7;
    }
    out.push(n as u8);
    out.extend_from_slice(text.as_bytes());
}

fn encode_offset(n: usize) -> [u8; 4] {
    // Offsets always fit in 32 bits, because requests above 3 MiB are rejected.
    u32::try_from(n).unwrap_or(u32::MAX).to_le_bytes()
}

/// Encodes a record from its header and JSON part.
pub fn encode(header: &Header, json: &[u8]) -> Vec<u8> {
    let mut out =
        Vec::with_capacity(FIXED_HEADER_BYTES + 64 * (header.labels.len() + header.fields.len()) + json.len());
    out.resize(FIXED_HEADER_BYTES, 0);
    out[0] = if header.version.is_empty() { PLAIN } else { VERSIONED };
    out[1] = if header.deleting { DELETING } else { 0 } | if header.finalizers { FINALIZERS } else { 0 };
    out[6..10].copy_from_slice(&header.hole.to_le_bytes());
    out[18..34].copy_from_slice(&header.uid);
    if !header.version.is_empty() {
        put_length_prefixed(&mut out, &header.version);
    }
    for (k, v) in &header.labels {
        put_length_prefixed(&mut out, k);
        put_length_prefixed(&mut out, v);
    }
    let at = out.len();
    out[10..14].copy_from_slice(&encode_offset(at));
    for (k, v) in &header.fields {
        put_length_prefixed(&mut out, k);
        put_length_prefixed(&mut out, v);
    }
    let at = out.len();
    out[14..18].copy_from_slice(&encode_offset(at));
    for owner in &header.owners {
        out.extend_from_slice(owner);
    }
    let at = out.len();
    out[2..6].copy_from_slice(&encode_offset(at));
    out.extend_from_slice(json);
    out
}

/// A borrowed view of a record, which is cheap to copy.
#[derive(Clone, Copy, Debug)]
pub struct StoredRef<'a> {
    bytes: &'a [u8],
    version: &'a str,
    labels_at: usize,
    fields_at: usize,
    owners_at: usize,
    json_at: usize,
    hole_at: usize,
}

/// Parse a record's header. Takes constant time and allocates nothing. Errors: [`Error::Stored`] if it is not a record.
pub fn decode(bytes: &[u8]) -> Result<StoredRef<'_>> {
    let number = |at: usize| -> Result<usize> {
        let raw: [u8; 4] = bytes.get(at..at + 4).and_then(|b| b.try_into().ok()).ok_or(Error::Stored("too short"))?;
        Ok(u32::from_le_bytes(raw) as usize)
    };
    let format = bytes.first().copied();
    if !matches!(format, Some(PLAIN | VERSIONED)) {
        return Err(Error::Stored("unknown format"));
    }
    let (json_at, hole, fields_at, owners_at) = (number(2)?, number(6)?, number(10)?, number(14)?);
    let hole_at = json_at.saturating_add(hole);
    if !(FIXED_HEADER_BYTES <= fields_at && fields_at <= owners_at && owners_at <= json_at && json_at <= hole_at) {
        return Err(Error::Stored("positions out of order"));
    }
    if hole_at > bytes.len() || !(json_at - owners_at).is_multiple_of(16) {
        return Err(Error::Stored("positions beyond the end"));
    }
    let mut header = HeaderPairs(&bytes[FIXED_HEADER_BYTES..fields_at]);
    let version = if format == Some(VERSIONED) { header.read_string().ok_or(Error::Stored("no version"))? } else { "" };
    let labels_at = fields_at - header.0.len();
    Ok(StoredRef { bytes, version, labels_at, fields_at, owners_at, json_at, hole_at })
}

/// An iterator over the key-value pairs of a header. It stops at corrupt bytes, which the log's checksums should
/// already have caught.
#[derive(Clone, Debug)]
pub struct HeaderPairs<'a>(&'a [u8]);

impl<'a> HeaderPairs<'a> {
    fn read_string(&mut self) -> Option<&'a str> {
        let (mut n, mut shift) = (0usize, 0);
        loop {
            let (&b, rest) = self.0.split_first()?;
            self.0 = rest;
            n |= ((b & 0x7f) as usize) << shift;
            if b < 0x80 {
                break;
            }
            shift += 7;
            if shift > 28 {
                return None;
            }
        }
        let (text, rest) = self.0.split_at_checked(n)?;
        self.0 = rest;
        std::str::from_utf8(text).ok()
    }
}

impl<'a> Iterator for HeaderPairs<'a> {
    type Item = (&'a str, &'a str);
    fn next(&mut self) -> Option<Self::Item> {
        Some((self.read_string()?, self.read_string()?))
    }
}

impl<'a> StoredRef<'a> {
    /// The API version that the object is stored in. Empty means the kind's original storage version.
    pub fn version(&self) -> &'a str {
        self.version
    }

    pub fn uid(&self) -> [u8; 16] {
        let mut uid = [0; 16];
        uid.copy_from_slice(&self.bytes[18..34]);
        uid
    }

    pub fn is_deleting(&self) -> bool {
        self.bytes[1] & DELETING != 0
    }

    pub fn has_finalizers(&self) -> bool {
        self.bytes[1] & FINALIZERS != 0
    }

    pub fn labels(&self) -> HeaderPairs<'a> {
        HeaderPairs(&self.bytes[self.labels_at..self.fields_at])
    }

    pub fn label(&self, key: &str) -> Option<&'a str> {
        self.labels().find(|(k, _)| *k == key).map(|(_, v)| v)
    }

    pub fn selectable_fields(&self) -> HeaderPairs<'a> {
        HeaderPairs(&self.bytes[self.fields_at..self.owners_at])
    }

    pub fn field(&self, name: &str) -> Option<&'a str> {
        self.selectable_fields().find(|(k, _)| *k == name).map(|(_, v)| v)
    }

    /// Returns the value of a selectable field, or "" if it is unset. If the object was stored before the field became
    /// selectable, the value is read from the JSON instead of the header.
    pub fn selectable_value(&self, name: &str) -> Cow<'a, str> {
        if let Some(value) = self.field(name) {
            return value.into();
        }
        let Ok(value) = self.to_value("") else { return Cow::default() };
        match name.split('.').try_fold(&value, |at, part| at.get(part)) {
            Some(Value::Str(text)) => text.to_string().into(),
            Some(Value::Bool(is)) => if *is { "true" } else { "false" }.into(),
            Some(Value::Int(number)) => number.to_string().into(),
            _ => Cow::default(),
        }
    }

    pub fn owner_uids(&self) -> impl ExactSizeIterator<Item = [u8; 16]> + 'a {
        let (owners, _) = self.bytes[self.owners_at..self.json_at].as_chunks::<16>();
        owners.iter().copied()
    }

    /// The JSON before the revision: `{"metadata":{...,"resourceVersion":"`.
    pub fn json_before_hole(&self) -> &'a [u8] {
        &self.bytes[self.json_at..self.hole_at]
    }

    /// The JSON after the revision: `",...}...}`.
    pub fn json_after_hole(&self) -> &'a [u8] {
        &self.bytes[self.hole_at..]
    }

    /// The JSON part, with an empty resourceVersion. Comparing it tells whether two objects have the same content.
    pub fn json(&self) -> &'a [u8] {
        &self.bytes[self.json_at..]
    }

    /// Returns the object's JSON with `revision` as its resourceVersion, without kind and apiVersion.
    pub fn to_json(&self, revision: impl Display) -> Vec<u8> {
        let revision = compact_str::format_compact!("{revision}");
        [self.json_before_hole(), revision.as_bytes(), self.json_after_hole()].concat()
    }

    /// Parses the object with `revision` as its resourceVersion, without kind and apiVersion.
    pub fn to_value(&self, revision: impl Display) -> Result<Value> {
        let text = String::from_utf8(self.to_json(revision)).map_err(|_| Error::Stored("not UTF-8"))?;
        json::parse_stored(&text).map_err(|_| Error::Stored("not JSON"))
    }
}

/// Decodes a record like [`to_value`], but skips metadata.managedFields, which often make up half of an object.
pub fn to_value_without_managed_fields(bytes: &[u8], revision: impl Display) -> Result<Value> {
    let text = decode(bytes)?.to_json(revision);
    let text = std::str::from_utf8(&text).map_err(|_| Error::Stored("not UTF-8"))?;
    json::parse_without_managed_fields(text).map_err(|_| Error::Stored("not JSON"))
}

impl Labels for StoredRef<'_> {
    fn label(&self, key: &str) -> Option<&str> {
        StoredRef::label(self, key)
    }
}

/// Writes a record's JSON part, and returns the offset at which the resourceVersion is inserted on read.
fn write_json(value: &Value, out: &mut Vec<u8>) -> u32 {
    const HOLE: &[u8] = b"\"resourceVersion\":\"";
    let start = out.len();
    let mut hole = 0;
    let empty = crate::Map::new();
    let metadata = value.get("metadata").and_then(Value::as_map).unwrap_or(&empty);
    // Keep the order of metav1.ObjectMeta, in which these fields precede resourceVersion.
    let before = |k: &str| matches!(k, "name" | "generateName" | "namespace" | "selfLink" | "uid");
    let after_last = metadata.keys().rposition(|k| before(k)).map_or(0, |p| p + 1);
    out.extend_from_slice(b"{\"metadata\":{");
    let mut first = true;
    let mut comma = |out: &mut Vec<u8>| {
        if !std::mem::take(&mut first) {
            out.push(b',');
        }
    };
    for (i, (k, v)) in metadata.iter().enumerate() {
        if i == after_last {
            comma(out);
            out.extend_from_slice(HOLE);
            hole = out.len() - start;
            out.push(b'"');
        }
        if k != "resourceVersion" {
            comma(out);
            json::write_str(k, out);
            out.push(b':');
            json::write(v, out);
        }
    }
    if after_last == metadata.len() {
        comma(out);
        out.extend_from_slice(HOLE);
        hole = out.len() - start;
        out.push(b'"');
    }
    out.push(b'}');
    for (k, v) in value.as_map().unwrap_or(&empty) {
        if !matches!(k.as_str(), "metadata" | "kind" | "apiVersion") {
            out.push(b',');
            json::write_str(k, out);
            out.push(b':');
            json::write(v, out);
        }
    }
    out.push(b'}');
    hole as u32
}

/// Whether two records are identical, apart from an API version that `new` may have and `old` lacks.
pub fn has_same_content(old: &[u8], new: &[u8]) -> bool {
    if old == new {
        return true;
    }
    let (Ok(old), Ok(new)) = (decode(old), decode(new)) else { return false };
    old.version.is_empty() && old.bytes[1] == new.bytes[1] && old.uid() == new.uid() && {
        old.bytes[old.labels_at..] == new.bytes[new.labels_at..]
    }
}

/// Encodes a canonical object as a record, without kind, apiVersion and resourceVersion. `version` is the object's API
/// version. It is empty while some Raft members cannot read records that include a version.
pub fn from_value(version: &str, value: &Value, selectable: &[(Str, Str)]) -> Vec<u8> {
    let mut text = Vec::with_capacity(4096);
    let hole = write_json(value, &mut text);
    let list = |path: &[&str]| value.path(path).and_then(Value::as_list).unwrap_or(&[]);
    let labels = value.path(&["metadata", "labels"]).and_then(Value::as_map);
    let label = |(k, v): (&Str, &Value)| Some((k.clone(), Str::from(v.as_str()?)));
    let header = Header {
        version: version.into(),
        uid: uid_bytes(value.str_at(&["metadata", "uid"])),
        labels: labels.into_iter().flatten().filter_map(label).collect(),
        owners: list(&["metadata", "ownerReferences"]).iter().map(|o| uid_bytes(o.str_at(&["uid"]))).collect(),
        fields: selectable.to_vec(),
        hole,
        deleting: !value.path(&["metadata", "deletionTimestamp"]).is_none_or(Value::is_null),
        finalizers: !list(&["metadata", "finalizers"]).is_empty(),
    };
    encode(&header, &text)
}

/// Decodes a record and parses its object, as [`StoredRef::to_value`] does.
pub fn to_value(bytes: &[u8], revision: impl Display) -> Result<Value> {
    decode(bytes)?.to_value(revision)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{selector::LabelSelector, value};
    use proptest::prelude::*;

    fn pod() -> Value {
        value!({
            "kind": "Pod", "apiVersion": "v1",
            "metadata": {
                "name": "a", "namespace": "default", "uid": "00112233-4455-6677-8899-aabbccddeeff", "generation": 1,
                "labels": {"app": "web", "tier": ""}, "finalizers": ["x/y"],
                "ownerReferences": [{"uid": "ffeeddcc-bbaa-9988-7766-554433221100"}, {"uid": "made-by-hand"}]
            },
            "spec": {"nodeName": "n<1>"}
        })
    }

    #[test]
    fn a_record_is_read_in_place() {
        let bytes = from_value("v1", &pod(), &[("spec.nodeName".into(), "n<1>".into())]);
        let r = decode(&bytes).unwrap();
        assert_eq!(r.version(), "v1");
        assert_eq!(
            r.uid(),
            [0, 0x11, 0x22, 0x33, 0x44, 0x55, 0x66, 0x77, 0x88, 0x99, 0xaa, 0xbb, 0xcc, 0xdd, 0xee, 0xff]
        );
        assert_eq!(r.labels().collect::<Vec<_>>(), [("app", "web"), ("tier", "")]);
        assert_eq!((r.label("app"), r.label("nope")), (Some("web"), None));
        assert_eq!(r.field("spec.nodeName"), Some("n<1>"));
        assert_eq!(r.owner_uids().len(), 2);
        assert_eq!(r.owner_uids().next().unwrap()[0], 0xff);
        assert!(r.has_finalizers() && !r.is_deleting());
        assert!(LabelSelector::parse("app=web,!zone").unwrap().matches(&r));
        let text = String::from_utf8(r.to_json(42)).unwrap();
        assert!(text.starts_with(
            r#"{"metadata":{"name":"a","namespace":"default","uid":"00112233-4455-6677-8899-aabbccddeeff","resourceVersion":"42","generation":1,"#
        ));
        assert!(text.ends_with(r#""spec":{"nodeName":"n\u003c1\u003e"}}"#));
    }

    #[test]
    fn the_revision_gap_follows_go_field_order() {
        for (metadata, expected) in [
            (value!({}), r#"{"metadata":{"resourceVersion":"7"}}"#),
            (value!({"labels": {}}), r#"{"metadata":{"resourceVersion":"7","labels":{}}}"#),
            (value!({"name": "a"}), r#"{"metadata":{"name":"a","resourceVersion":"7"}}"#),
            (
                value!({"name": "a", "resourceVersion": "3", "uid": "u"}),
                r#"{"metadata":{"name":"a","uid":"u","resourceVersion":"7"}}"#,
            ),
            (
                value!({"resourceVersion": "3", "generation": 1}),
                r#"{"metadata":{"resourceVersion":"7","generation":1}}"#,
            ),
        ] {
            let bytes = from_value("v1", &value!({"metadata": metadata}), &[]);
            assert_eq!(String::from_utf8(decode(&bytes).unwrap().to_json(7)).unwrap(), expected);
        }
    }

    #[test]
    fn values_round_trip() {
        let mut expected = pod();
        expected.remove_path(&["kind"]);
        expected.remove_path(&["apiVersion"]);
        expected.set_path(&["metadata", "resourceVersion"], "9");
        assert_eq!(to_value(&from_value("v1", &pod(), &[]), 9), Ok(expected));
    }

    #[test]
    fn the_owners_of_fields_can_be_left_out() {
        let mut pod = pod();
        pod.set_path(&["spec", "managedFields"], "kept");
        let expected = to_value(&from_value("v1", &pod, &[]), 9);
        for owners in [value!([]), value!([{"manager": "a]\"}", "fieldsV1": {"f:spec": {}, "k:{\"a\":1}": [1, null]}}])]
        {
            pod.set_path(&["metadata", "managedFields"], owners);
            assert_eq!(to_value_without_managed_fields(&from_value("v1", &pod, &[]), 9), expected);
        }
    }

    #[test]
    fn a_record_without_a_version_is_read_and_is_the_same() {
        let (old, new) = (from_value("", &pod(), &[]), from_value("v1", &pod(), &[]));
        let read = decode(&old).unwrap();
        assert_eq!((read.version(), read.label("app")), ("", Some("web")));
        assert!(has_same_content(&old, &new) && has_same_content(&new, &new));
        assert!(!has_same_content(&from_value("v2", &pod(), &[]), &new), "another version is another form");
        let mut other = pod();
        other.set_path(&["metadata", "labels", "app"], "db");
        assert!(!has_same_content(&old, &from_value("v1", &other, &[])));
    }

    #[test]
    fn a_field_that_the_header_lacks_is_found_in_the_object() {
        let bytes = from_value("v1", &pod(), &[("spec.nodeName".into(), "".into())]);
        let read = decode(&bytes).unwrap();
        assert_eq!(read.selectable_value("spec.nodeName"), "", "what the header says counts");
        assert_eq!((&*read.selectable_value("metadata.generation"), &*read.selectable_value("spec.other")), ("1", ""));
    }

    #[test]
    fn uids_that_are_no_uuids_are_hashed() {
        assert_eq!(uid_bytes("a"), uid_bytes("a"));
        assert_ne!(uid_bytes("a"), uid_bytes("b"));
        assert_ne!(
            uid_bytes("00112233-4455-6677-8899-AABBCCDDEEFF"),
            uid_bytes("00112233-4455-6677-8899-aabbccddeeff")
        );
    }

    proptest! {
        #[test]
        fn headers_round_trip(
            labels in proptest::collection::vec((".{0,200}", ".*"), 0..5), fields in proptest::collection::vec((".*", ".*"), 0..4),
            owners in proptest::collection::vec(any::<[u8; 16]>(), 0..4), uid: [u8; 16], version in "v?", deleting: bool, finalizers: bool,
            json in proptest::collection::vec(any::<u8>(), 10..60), hole in 0u32..10,
        ) {
            let own = |pairs: Vec<(String, String)>| pairs.into_iter().map(|(k, v)| (k.into(), v.into())).collect::<Vec<(Str, Str)>>();
            let h = Header { version: version.into(), uid, labels: own(labels), owners, fields: own(fields), hole, deleting, finalizers };
            let bytes = encode(&h, &json);
            let r = decode(&bytes).unwrap();
            let owned = |p: HeaderPairs<'_>| p.map(|(k, v)| (k.into(), v.into())).collect::<Vec<(Str, Str)>>();
            let back = Header {
                version: r.version().into(), uid: r.uid(), labels: owned(r.labels()), owners: r.owner_uids().collect(), fields: owned(r.selectable_fields()),
                hole: r.json_before_hole().len() as u32, deleting: r.is_deleting(), finalizers: r.has_finalizers(),
            };
            prop_assert_eq!(back, h);
            prop_assert_eq!(r.json(), &json[..]);
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..80), cut in 0usize..300) {
            let mut bytes = bytes;
            for candidate in [{ if let Some(b) = bytes.first_mut() { *b = VERSIONED; } bytes }, {
                let mut whole = from_value("v1", &pod(), &[]); whole.truncate(cut); whole
            }] {
                if let Ok(r) = decode(&candidate) {
                    let _ = (r.labels().count(), r.selectable_fields().count(), r.owner_uids().len(), r.to_value(1));
                }
            }
        }
    }
}
