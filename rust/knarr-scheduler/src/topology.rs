//! Maps nodes to topology domains. Each label that pods use as a topology key has one column, indexed by node.
//!
//! ```text
//!   topology.kubernetes.io/zone    node     0  1  2  3  4
//!                                  domain   0  0  1  -  1        domain 0 is zone "a", node 3 has no such label
//! ```

use fixedbitset::FixedBitSet;
use knarr_value::Str;

use crate::HashMap;
use crate::nodes::Nodes;
use crate::pod::find_label;

/// The domain of a node that lacks the label.
pub const NO_DOMAIN: u32 = u32::MAX;

/// Groups the nodes into domains by the value of one label.
#[derive(Clone, Debug, Default)]
pub struct TopologyColumn {
    key: Str,
    /// Each node with the label is a domain of its own, whatever the value.
    by_node: bool,
    pub domain: Vec<u32>,
    /// The nodes of each domain.
    pub members: Vec<Vec<u32>>,
    /// Nodes that have the label.
    pub labelled: FixedBitSet,
    version: u64,
}

impl TopologyColumn {
    pub fn new(key: Str, by_node: bool) -> Self {
        TopologyColumn { key, by_node, version: u64::MAX, ..TopologyColumn::default() }
    }

    pub fn has_key(&self, key: &str, by_node: bool) -> bool {
        self.key == key && self.by_node == by_node
    }

    /// Reads the labels again if a node has changed.
    pub fn sync_with_nodes(&mut self, nodes: &Nodes) {
        if self.version == nodes.version() {
            return;
        }
        let width = nodes.column_len();
        let mut values: HashMap<&str, u32> = HashMap::default();
        self.members.clear();
        self.domain.clear();
        self.domain.resize(width, NO_DOMAIN);
        self.labelled.clear();
        self.labelled.grow(width);
        for at in nodes.live.ones() {
            let Some(value) = find_label(&nodes.labels[at], &self.key) else { continue };
            let next = self.members.len() as u32;
            let domain = if self.by_node { next } else { *values.entry(value).or_insert(next) };
            if domain == next {
                self.members.push(Vec::new());
            }
            self.members[domain as usize].push(at as u32);
            self.domain[at] = domain;
            self.labelled.insert(at);
        }
        self.version = nodes.version();
    }
}
