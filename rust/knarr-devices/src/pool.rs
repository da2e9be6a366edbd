//! A pool: its slices, whether they are complete and consistent, and which of its devices are in use.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use knarr_value::Str;

use crate::allocation::AllocatedDevice;
use crate::capacity::Amounts;
use crate::{Cause, HashMap, HashSet, Slice};

#[derive(Clone, Debug, Default)]
pub struct Pool {
    slices: Vec<Arc<Slice>>,
    /// The allocations of each device, by device name. A device stays in use even while its slice is missing.
    usage: HashMap<Str, Usage>,
    /// The cached summary of the newest generation. It is cleared when the pool changes, and recomputed on demand.
    newest: OnceLock<Generation>,
}

/// The allocations of one device.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    pub exclusive_count: i64,
    share_count: i64,
    pub consumed: Amounts,
}

/// A summary of the slices of one pool generation.
#[derive(Clone, Debug)]
pub struct Generation {
    number: i64,
    slice_count: usize,
    has_duplicate_devices: bool,
    counter_error: Option<String>,
    pub counters_left: Amounts,
    /// Whether the devices in use consume more of a counter than exists. If so, no further device may consume any
    /// counter.
    pub is_overdrawn: bool,
}

impl Pool {
    pub fn add_slice(&mut self, slice: Arc<Slice>) {
        self.slices.push(slice);
        self.newest.take();
    }

    pub fn remove_slice(&mut self, slice: &Arc<Slice>) {
        self.slices.retain(|known| !Arc::ptr_eq(known, slice));
        self.newest.take();
    }

    /// Adds an allocation if `change` is 1, and removes one if `change` is -1.
    pub fn count(&mut self, device: &AllocatedDevice, change: i64) {
        let usage = self.usage.entry(device.name.clone()).or_default();
        if let Some(share) = &device.share {
            usage.share_count += change;
            for (name, amount) in share.entries().iter().filter(|(_, amount)| !amount.is_negative()) {
                usage.consumed.add(name, amount.mul(change));
            }
        } else {
            usage.exclusive_count += change;
        }
        if usage.exclusive_count <= 0 && usage.share_count <= 0 {
            self.usage.remove(&device.name);
        }
        if self.newest.get().is_some_and(|newest| !newest.counters_left.is_empty()) {
            self.newest.take();
        }
    }

    pub fn is_empty(&self) -> bool {
        self.slices.is_empty() && self.usage.is_empty()
    }

    pub fn usage(&self, device: &str) -> Option<&Usage> {
        self.usage.get(device)
    }

    /// Validates and summarizes `visible`, a node's newest slices of this pool. Returns None if the pool has moved to
    /// other nodes.
    pub fn generation_of(&self, visible: &[&Arc<Slice>]) -> Result<Option<Cow<'_, Generation>>, Cause> {
        let newest = self.newest.get_or_init(|| {
            let number = self.slices.iter().map(|slice| slice.generation).max();
            self.summarize(&self.slices.iter().filter(|slice| Some(slice.generation) == number).collect::<Vec<_>>())
        });
        let is_newest = visible[0].generation == newest.number;
        let expected_count = visible[0].slice_count;
        let generation = if is_newest && newest.slice_count as i64 == expected_count {
            Cow::Borrowed(newest)
        } else if visible.len() as i64 == expected_count {
            // This node sees the expected number of slices, so ignore the slices of other nodes, as Kubernetes does.
            Cow::Owned(self.summarize(visible))
        } else if is_newest {
            return Err(Cause::IncompletePool);
        } else {
            return Ok(None);
        };
        if generation.has_duplicate_devices
            && let Some(name) = duplicate_device(visible)
        {
            return Err(Cause::InvalidPool(format!("duplicate device name {name}")));
        }
        match &generation.counter_error {
            Some(error) => Err(Cause::InvalidPool(error.clone())),
            None => Ok(Some(generation)),
        }
    }

    fn summarize(&self, slices: &[&Arc<Slice>]) -> Generation {
        let mut counter_error = counter_set_error(slices);
        let mut counters_left: Amounts = slices.iter().flat_map(|slice| slice.counters.entries()).cloned().collect();
        for device in slices.iter().flat_map(|slice| &slice.devices) {
            for (name, amount) in device.counters.entries() {
                if counters_left.get(name).is_none() {
                    counter_error.get_or_insert_with(|| format!("counter {name} not found"));
                } else if self.usage.contains_key(&device.name) {
                    counters_left.add(name, amount.neg());
                }
            }
        }
        Generation {
            number: slices[0].generation,
            slice_count: slices.len(),
            has_duplicate_devices: duplicate_device(slices).is_some(),
            counter_error,
            is_overdrawn: counters_left.entries().iter().any(|(_, left)| left.is_negative()),
            counters_left,
        }
    }
}

fn duplicate_device<'a>(slices: &[&'a Arc<Slice>]) -> Option<&'a Str> {
    let mut seen = HashSet::default();
    slices.iter().flat_map(|slice| &slice.devices).map(|device| &device.name).find(|name| !seen.insert(*name))
}

fn counter_set_error(slices: &[&Arc<Slice>]) -> Option<String> {
    let mut sets = HashSet::default();
    if let Some(name) = slices.iter().flat_map(|slice| &slice.counter_sets).find(|name| !sets.insert(*name)) {
        return Some(format!("duplicate counter set name {name}"));
    }
    let unknown = slices.iter().flat_map(|slice| &slice.consumed_counter_sets).find(|name| !sets.contains(*name))?;
    Some(format!("counter set {unknown} not found"))
}
