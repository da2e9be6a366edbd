//! The devices of a cluster, indexed by node.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use knarr_value::Str;

use crate::pool::{Generation, Pool};
use crate::selectors::SelectorCache;
use crate::slice::PoolId;
use crate::taints::TaintRules;
use crate::{Allocation, Cause, Class, HashMap, Node, Slice, TaintRule};

/// Every class provides an extended resource whose name is this prefix followed by the class name.
const CLASS_RESOURCE_PREFIX: &str = "deviceclass.resource.kubernetes.io/";

/// All slices, classes and taint rules, and the devices in use. Objects may arrive in any order.
#[derive(Clone, Debug, Default)]
pub struct Inventory {
    slices: HashMap<Str, Arc<Slice>>,
    pools: HashMap<PoolId, Pool>,
    slices_by_node: HashMap<Str, Vec<Arc<Slice>>>,
    /// The slices that do not name their nodes. They are checked for every node.
    network_slices: Vec<Arc<Slice>>,
    pub(crate) classes: BTreeMap<Str, Arc<Class>>,
    pub(crate) rules: TaintRules,
    pub(crate) selectors: SelectorCache,
}

/// The devices of one node.
#[derive(Default)]
pub struct Supply<'a> {
    /// In the order in which they are tried.
    pub offers: Vec<Offer<'a>>,
    pub unusable_pools: Vec<(&'a PoolId, Cause)>,
}

/// A slice of a usable pool.
pub struct Offer<'a> {
    pub slice: &'a Arc<Slice>,
    pub pool: &'a Pool,
    pub generation: Cow<'a, Generation>,
    pool_has_binding_conditions: bool,
}

impl Inventory {
    /// Adds or replaces a slice. None removes it.
    pub fn set_slice(&mut self, name: &str, slice: Option<Slice>) {
        if let Some(old) = self.slices.remove(name) {
            self.update_pool(&old.pool, |pool| pool.remove_slice(&old));
            self.update_index(&old, |slices| slices.retain(|known| !Arc::ptr_eq(known, &old)));
        }
        if let Some(new) = slice.filter(|slice| !slice.has_compatibility_groups).map(Arc::new) {
            self.update_pool(&new.pool, |pool| pool.add_slice(new.clone()));
            self.update_index(&new, |slices| {
                let position = slices.partition_point(|known| search_order(known) <= search_order(&new));
                slices.insert(position, new.clone());
            });
            self.slices.insert(name.into(), new);
        }
    }

    /// Adds or replaces a class. None removes it.
    pub fn set_class(&mut self, name: &str, class: Option<Class>) {
        match class {
            Some(class) => self.classes.insert(name.into(), Arc::new(class)),
            None => self.classes.remove(name),
        };
    }

    /// Adds or replaces a rule. None removes it.
    pub fn set_rule(&mut self, name: &str, rule: Option<TaintRule>) {
        self.rules.set(name, rule);
    }

    pub fn class(&self, name: &str) -> Option<&Class> {
        self.classes.get(name).map(Arc::as_ref)
    }

    pub fn classes(&self) -> impl Iterator<Item = &Class> {
        self.classes.values().map(Arc::as_ref)
    }

    /// The class that serves an extended resource. If there are several, the newest wins, and then the first by name.
    pub fn class_for_resource(&self, resource: &str) -> Option<&Class> {
        if let Some(name) = resource.strip_prefix(CLASS_RESOURCE_PREFIX) {
            return self.class(name);
        }
        let serving = self.classes().filter(|class| !resource.is_empty() && class.extended_resource == resource);
        serving.min_by_key(|class| Reverse(&class.created))
    }

    /// Marks the allocation's devices as in use. Usage is reference counted, so call `remove_allocation` once for each
    /// call of this function.
    pub fn add_allocation(&mut self, allocation: &Allocation) {
        for device in allocation.used_devices() {
            self.update_pool(&device.pool, |pool| pool.count(device, 1));
        }
    }

    pub fn remove_allocation(&mut self, allocation: &Allocation) {
        for device in allocation.used_devices() {
            self.update_pool(&device.pool, |pool| pool.count(device, -1));
        }
    }

    fn update_pool(&mut self, id: &PoolId, update: impl FnOnce(&mut Pool)) {
        let pool = self.pools.entry(id.clone()).or_default();
        update(pool);
        if pool.is_empty() {
            self.pools.remove(id);
        }
    }

    /// Updates each list that a slice belongs in.
    fn update_index(&mut self, slice: &Slice, update: impl Fn(&mut Vec<Arc<Slice>>)) {
        let Some(nodes) = slice.node_names() else { return update(&mut self.network_slices) };
        for node in nodes {
            let slices = self.slices_by_node.entry(node.clone()).or_default();
            update(slices);
            if slices.is_empty() {
                self.slices_by_node.remove(node);
            }
        }
    }

    pub(crate) fn supply(&self, node: Node<'_>) -> Supply<'_> {
        let mut visible: Vec<_> = self.slices_by_node.get(node.name).into_iter().flatten().collect();
        visible.extend(self.network_slices.iter().filter(|slice| slice.is_available_on(node)));
        visible.sort_by_key(|slice| search_order(slice));
        let mut supply = Supply::default();
        for slices in visible.chunk_by(|a, b| a.pool == b.pool) {
            let slices = &slices[..slices.partition_point(|slice| slice.generation == slices[0].generation)];
            let pool = &self.pools[&slices[0].pool];
            match pool.generation_of(slices) {
                Ok(Some(generation)) => {
                    let pool_has_binding_conditions = slices.iter().any(|slice| slice.has_binding_conditions);
                    let offer =
                        |slice| Offer { slice, pool, generation: generation.clone(), pool_has_binding_conditions };
                    supply.offers.extend(slices.iter().copied().map(offer));
                }
                Ok(None) => {}
                Err(cause) => supply.unusable_pools.push((&slices[0].pool, cause)),
            }
        }
        // Try pools without binding conditions first, because such conditions make the pod wait.
        supply.offers.sort_by_key(|offer| offer.pool_has_binding_conditions);
        supply
    }
}

fn search_order(slice: &Slice) -> (&PoolId, Reverse<i64>, &str) {
    (&slice.pool, Reverse(slice.generation), &slice.name)
}
