//! The YAML reader reads what the writer wrote, and its values nest no deeper than JSON may. Every value has a line,
//! which messages about a manifest name.

use knarr_value::{Value, json, yaml};

use crate::objects::{self, equal};

pub fn run(data: &[u8]) {
    let Ok(roots) = yaml::parse_nodes(data) else { return };
    for root in roots {
        let Ok(document) = root.read() else { continue };
        let line = root.line_of(&path_to_a_leaf(&document.value, data.len()));
        assert!((1..=data.len() + 1).contains(&line), "line {line}");
        assert!(document.value.nests_within(json::DEPTH_MAX));
        let text = yaml::to_string(&document.value);
        let read = yaml::parse_all(text.as_bytes()).unwrap_or_else(|error| panic!("{error} in {text:?}"));
        assert!(matches!(&read[..], [read] if equal(&read.value, &document.value)), "{text:?} became {read:?}");
    }
}

fn path_to_a_leaf(mut value: &Value, choice: usize) -> Vec<yaml::Step> {
    let step = || {
        if let Some(map) = value.as_map() {
            let (key, child) = map.iter().nth(choice.checked_rem(map.len())?)?;
            value = child;
            return Some(yaml::Step::Key(key.clone()));
        }
        let items = value.as_list()?;
        let index = choice.checked_rem(items.len())?;
        value = &items[index];
        Some(yaml::Step::Index(index))
    };
    std::iter::from_fn(step).collect()
}

pub fn seeds() -> Vec<Vec<u8>> {
    let files = [
        include_str!("../../../deploy/examples/hello/hello.yaml"),
        include_str!("../../unit/controllers/ordinary_objects.yaml"),
        include_str!("../../manual/vm/workloads.yaml"),
    ];
    let mut seeds = crate::string_literals(include_str!("../../../rust/knarr-value/src/yaml/tests.rs"));
    seeds.extend(files.iter().flat_map(|file| file.split("\n---")).map(Vec::from));
    seeds.extend(objects::recorded().step_by(20).map(|object| yaml::to_string(object).into_bytes()));
    seeds
}
