//! The YAML reader reads what the writer wrote, and its values nest no deeper than JSON may.

use knarr_value::{json, yaml};

use crate::objects::{self, equal};

pub fn run(data: &[u8]) {
    let Ok(documents) = yaml::parse_all(data) else { return };
    for document in documents {
        assert!(document.value.nests_within(json::DEPTH_MAX));
        let text = yaml::to_string(&document.value);
        let read = yaml::parse_all(text.as_bytes()).unwrap_or_else(|error| panic!("{error} in {text:?}"));
        assert!(matches!(&read[..], [read] if equal(&read.value, &document.value)), "{text:?} became {read:?}");
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let files = [
        include_str!("../../../deploy/examples/hello/hello.yaml"),
        include_str!("../../unit/controllers/ordinary_objects.yaml"),
        include_str!("../../vm/workloads.yaml"),
    ];
    let mut seeds = crate::string_literals(include_str!("../../../rust/knarr-value/src/yaml/tests.rs"));
    seeds.extend(files.iter().flat_map(|file| file.split("\n---")).map(Vec::from));
    seeds.extend(objects::recorded().step_by(20).map(|object| yaml::to_string(object).into_bytes()));
    seeds
}
