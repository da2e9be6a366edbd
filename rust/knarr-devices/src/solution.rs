//! The chosen devices, and the `status.allocation` that records them.

use std::collections::BTreeSet;
use std::sync::Arc;

use knarr_base::{Rng, SeededRng};
use knarr_pod::{NodeSelectorTerm, Requirement};
use knarr_value::{Str, Value, value};

use crate::capacity::Amounts;
use crate::demand::Request;
use crate::nodes::NodeSelection;
use crate::slice::Device;
use crate::{Claim, Demand, Slice, field, texts};

/// The devices for all claims of a [`Demand`] on one node.
#[derive(Clone, Debug)]
pub struct Solution {
    pub(crate) devices: Vec<ChosenDevice>,
    pub(crate) score: i64,
}

#[derive(Clone, Debug)]
pub struct ChosenDevice {
    pub request_index: usize,
    pub rank: usize,
    pub slice: Arc<Slice>,
    pub device_index: usize,
    pub consumed: Amounts,
}

impl Solution {
    /// The sum of [`Claim::score`] over the claims.
    pub fn score(&self) -> i64 {
        self.score
    }

    /// The `status.allocation` of each claim, without its timestamp. Share IDs derive from `seed` and the claim.
    pub fn render(&self, demand: &Demand, node: &str, seed: u64) -> Vec<Value> {
        let render_claim = |(index, claim): (usize, &Arc<Claim>)| {
            let devices: Vec<_> =
                self.devices.iter().filter(|each| each.request(demand).claim_index == index).collect();
            let mut requests: Vec<_> = devices.iter().map(|device| device.request(demand)).collect();
            requests.dedup_by_key(|request| request.index);
            let mut rng = SeededRng::new(seed).child(&format!("{claim} {} {index}", claim.uid));
            let results = devices.iter().map(|device| device.render(demand, &mut rng)).collect();
            let mut allocation =
                value!({"devices": object([("results", results), ("config", config(claim, &requests))])});
            let term = render_term(&common_nodes(&devices, node));
            if !term.is_empty() {
                allocation.set_path(&["nodeSelector", "nodeSelectorTerms"], value!([term]));
            }
            allocation
        };
        demand.claims.iter().enumerate().map(render_claim).collect()
    }
}

impl ChosenDevice {
    fn request<'a>(&self, demand: &'a Demand) -> &'a Request {
        &demand.requests[self.request_index][self.rank]
    }

    fn device(&self) -> &Device {
        &self.slice.devices[self.device_index]
    }

    fn render(&self, demand: &Demand, rng: &mut SeededRng) -> Value {
        let request = &self.request(demand).spec;
        let device = self.device();
        let consumed = self.consumed.entries().iter().map(|(name, amount)| (name.clone(), amount.canonical()));
        object([
            ("request", request.name.as_str().into()),
            ("driver", self.slice.pool.driver.as_str().into()),
            ("pool", self.slice.pool.name.as_str().into()),
            ("device", device.name.as_str().into()),
            ("adminAccess", request.has_admin_access.then_some(true).into()),
            ("tolerations", request.raw_tolerations.clone()),
            ("bindingConditions", list(&device.binding_conditions)),
            ("bindingFailureConditions", list(&device.binding_failure_conditions)),
            ("shareID", device.is_shareable.then(|| share_id(rng)).into()),
            ("consumedCapacity", Value::Map(consumed.collect())),
        ])
    }
}

/// An object without its empty fields.
fn object<const N: usize>(fields: [(&str, Value); N]) -> Value {
    Value::Map(fields.into_iter().filter(|(_, value)| !value.is_empty()).collect())
}

fn list(texts: &[Str]) -> Value {
    texts.iter().map(Str::as_str).collect()
}

/// A UUID of version 4.
fn share_id(rng: &mut SeededRng) -> String {
    let mut bits = |count: u32| rng.below(1 << count);
    format!("{:08x}-{:04x}-4{:03x}-{:04x}-{:012x}", bits(32), bits(16), bits(12), 0x8000 | bits(14), bits(48))
}

/// The configuration for the chosen alternatives: each class's configuration once, and then the claim's.
fn config(claim: &Claim, chosen: &[&Request]) -> Value {
    let entry = |source: &str, names: &[Str], config: &Value| {
        let applies_to_all = chosen.iter().all(|request| request.spec.is_among(names));
        let requests = if applies_to_all { Value::Null } else { list(names) };
        object([("source", source.into()), ("requests", requests), ("opaque", field(config, "opaque").clone())])
    };
    let mut entries = Vec::new();
    let mut seen = BTreeSet::new();
    for class in chosen.iter().map(|request| &request.class).filter(|class| seen.insert(&class.name)) {
        let users = chosen.iter().filter(|request| request.class.name == class.name);
        let names: Vec<_> = users.map(|request| request.spec.name.clone()).collect();
        entries.extend(class.config.iter().map(|config| entry("FromClass", &names, config)));
    }
    for config in &claim.config {
        let names = texts(config, "requests");
        if names.is_empty() || chosen.iter().any(|request| request.spec.is_among(&names)) {
            entries.push(entry("FromClaim", &names, config));
        }
    }
    Value::List(entries)
}

/// Returns the selector term for the nodes that can reach all of `devices`.
fn common_nodes(devices: &[&ChosenDevice], node: &str) -> NodeSelectorTerm {
    let mut common = NodeSelectorTerm::default();
    for chosen in devices {
        let device = chosen.device();
        match chosen.slice.nodes.as_ref().or(device.nodes.as_ref()).filter(|_| !device.binds_to_node) {
            Some(NodeSelection::All) => {}
            Some(NodeSelection::Terms(terms)) if terms.len() == 1 => {
                add_requirements(&mut common.labels, &terms[0].labels);
                add_requirements(&mut common.fields, &terms[0].fields);
            }
            _ => return NodeSelectorTerm::for_node(node),
        }
    }
    common
}

fn add_requirements(known: &mut Vec<Requirement>, requirements: &[Requirement]) {
    fn meaning(requirement: &Requirement) -> (&Str, &Str, BTreeSet<&Str>) {
        (&requirement.key, &requirement.operator, requirement.values.iter().collect())
    }
    for requirement in requirements {
        if !known.iter().any(|known| meaning(known) == meaning(requirement)) {
            known.push(requirement.clone());
        }
    }
}

fn render_term(term: &NodeSelectorTerm) -> Value {
    let render = |Requirement { key, operator, values }: &Requirement| {
        object([("key", key.as_str().into()), ("operator", operator.as_str().into()), ("values", list(values))])
    };
    object([
        ("matchExpressions", term.labels.iter().map(render).collect()),
        ("matchFields", term.fields.iter().map(render).collect()),
    ])
}
