//! The results of external plugins for a pod.

use fixedbitset::FixedBitSet;
use knarr_value::Str;

use crate::ordinal::Ordinal;

/// One plugin's results for one pod, by node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PluginResult {
    pub plugin: Str,
    /// The message for the nodes that the plugin rejects.
    pub why: Str,
    /// The nodes that fit. None: all of them.
    pub admitted: Option<FixedBitSet>,
    /// The nodes' scores, from 0 to 100. Empty if the plugin does not score.
    pub scores: Vec<u8>,
    pub weight: i64,
}

impl PluginResult {
    pub fn admits(&self, at: Ordinal) -> bool {
        self.admitted.as_ref().is_none_or(|admitted| admitted.contains(at.index()))
    }

    pub fn score(&self, at: Ordinal) -> i64 {
        self.scores.get(at.index()).map_or(0, |score| self.weight.saturating_mul(i64::from(*score)))
    }
}
