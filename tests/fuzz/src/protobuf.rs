//! What the protobuf reader accepts can be written and read again, and goes through the steps of a create.

use knarr_schema::ownership::Manager;
use knarr_value::protobuf::{self, UnknownFields};
use knarr_value::{Value, json};

use crate::objects::{self, TYPES, equal};

/// The input is an envelope.
pub fn run(data: &[u8]) {
    let Ok(envelope) = protobuf::unwrap(data) else { return };
    let Some(kind) = objects::kind(envelope.api_version, envelope.kind) else { return };
    let Ok(value) = protobuf::decode_with(&TYPES, kind.type_id, envelope.raw, UnknownFields::Skip) else { return };
    let rewritten = |value: &Value| {
        let message = protobuf::encode(&TYPES, kind.type_id, value).unwrap();
        protobuf::decode(&TYPES, kind.type_id, &message).unwrap()
    };
    if value.nests_within(json::DEPTH_MAX / 2) {
        // The writer adds the fields that Go always writes, so only the second pass changes nothing.
        let once = rewritten(&value);
        let twice = rewritten(&once);
        assert!(equal(&once, &twice), "{once} became {twice}");
    }
    objects::write(kind, value, None, Some(&Manager::new("fuzz", "", envelope.api_version)));
}

pub fn seeds() -> Vec<Vec<u8>> {
    let encode = |object: &Value| {
        let message = protobuf::encode(&TYPES, objects::kind_of(object)?.type_id, object).ok()?;
        Some(protobuf::wrap(object.str_at(&["apiVersion"]), object.str_at(&["kind"]), &message))
    };
    objects::recorded().filter_map(encode).collect()
}
