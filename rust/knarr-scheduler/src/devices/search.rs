//! Runs the allocator on nodes, and caches its verdicts for all pods whose claims have the same specs.
//!
//! A new allocation cannot make a node fit, so a rejection holds until devices are freed or changed. If a node fitted
//! before a new allocation, it most likely still fits. So the first pass over the nodes trusts the cached verdicts, and
//! only the chosen node is checked again.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use knarr_base::limits::DEVICE_SEARCH_STEPS_MAX;
use knarr_devices::{Budget, Cause, Claim, Demand, Failure, Shortage};
use knarr_value::value;

use super::extended::{ExtendedClaim, PLACEHOLDER_NAME, ServedResource};
use super::{DeviceRequest, Devices};
use crate::HashMap;
use crate::nodes::{Nodes, Ordinal};
use crate::reason::RejectionReason;

/// The maximum number of `DemandKey`s in the cache. Each key has one verdict of 16 bytes per node.
const DEMANDS_MAX: usize = 64;

/// Everything about a pod that the allocator's verdict depends on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct DemandKey {
    pub specs: Vec<Arc<Vec<u8>>>,
    pub served: Vec<ServedResource>,
}

#[derive(Clone, Copy, Debug)]
enum Verdict {
    Unknown,
    Fits { score: i32, allocation_count: u64 },
    NoFit(Option<Closeness>),
    InvalidPool,
    SearchLimit,
}

/// How close a node came to fitting. The user is told why the closest node did not fit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Closeness {
    has_selected_devices: bool,
    found: u32,
    has_devices: bool,
}

impl Closeness {
    fn of(shortage: &Shortage) -> Self {
        let is_selected = |(cause, _): &(Cause, usize)| !matches!(cause, Cause::Selector(_));
        Closeness {
            has_selected_devices: shortage.found > 0 || shortage.causes.iter().any(is_selected),
            found: shortage.found as u32,
            has_devices: !shortage.causes.is_empty(),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct VerdictCache {
    slots: HashMap<DemandKey, usize>,
    /// The verdicts, indexed by slot and then by node.
    columns: Vec<Vec<Cell<Verdict>>>,
    cleared_slot_count: u64,
    /// The number of allocations so far.
    pub allocation_count: u64,
}

impl VerdictCache {
    pub fn clear(&mut self) {
        self.cleared_slot_count += self.columns.len() as u64;
        self.slots.clear();
        self.columns.clear();
    }

    pub fn slot(&mut self, key: DemandKey, nodes: &Nodes) -> usize {
        if self.slots.len() == DEMANDS_MAX && !self.slots.contains_key(&key) {
            self.clear();
        }
        *self.slots.entry(key).or_insert_with(|| {
            self.columns.push(vec![Cell::new(Verdict::Unknown); nodes.column_len()]);
            self.columns.len() - 1
        })
    }

    /// Returns a slot's serial number. Serial numbers are never 0, and never reused.
    pub fn serial(&self, slot: usize) -> u64 {
        self.cleared_slot_count + slot as u64 + 1
    }

    /// Forgets a node's verdicts, after devices were allocated there.
    pub fn clear_node(&mut self, at: Ordinal) {
        self.columns.iter().for_each(|column| column[at.index()].set(Verdict::Unknown));
    }
}

/// The devices that a pod needs on a node. They depend on which resources the node's device plugins provide.
#[derive(Debug)]
pub(super) struct NodeDemand {
    pub demand: Demand,
    pub extended: ExtendedClaim,
}

/// The state of one pod's search over all nodes.
#[derive(Debug, Default)]
pub(super) struct Search {
    budget: Budget,
    /// Cached demands. The key lists the extended resources that need a claim, as indexes into `DeviceRequest::served`.
    demands: HashMap<Vec<usize>, Result<Rc<NodeDemand>, Failure>>,
    error: Option<String>,
    is_cut_short: bool,
}

impl DeviceRequest {
    /// Returns the error that the search found in a claim, such as a failing selector. Such an error keeps the pod off
    /// all nodes.
    pub(crate) fn error(&self) -> Option<String> {
        let search = self.search.borrow();
        search.error.as_ref().map(|error| format!("running \"DynamicResources\" filter plugin: {error}"))
    }

    /// Whether the verdicts so far hold for all pods with the same `serial`.
    pub(crate) fn shares_failures(&self) -> bool {
        !self.has_allocated_claims() && !self.is_cut_short() && self.search.borrow().error.is_none()
    }

    pub(crate) fn spent_steps(&self) -> u64 {
        self.search.borrow().budget.spent()
    }

    /// Whether the search on some node ran out of steps, because earlier nodes had used up the budget.
    pub(crate) fn is_cut_short(&self) -> bool {
        self.search.borrow().is_cut_short
    }
}

impl Devices {
    pub(super) fn prepare(&self, request: &DeviceRequest, served: Vec<usize>) -> Result<Rc<NodeDemand>, Failure> {
        let Search { budget, demands, .. } = &mut *request.search.borrow_mut();
        let prepare = |served: &Vec<usize>| {
            let extended = ExtendedClaim::new(served.iter().map(|index| &request.served[*index]));
            let mut claims = request.unallocated.clone();
            if !extended.is_empty() {
                let object = value!({"metadata": {"name": PLACEHOLDER_NAME}, "spec": (extended.spec())});
                claims.push(Arc::new(Claim::from_value(&object)));
            }
            Ok(Rc::new(NodeDemand { demand: self.inventory.prepare(&claims, budget)?, extended }))
        };
        demands.entry(served).or_insert_with_key(prepare).clone()
    }

    pub(super) fn demand_on(
        &self,
        request: &DeviceRequest,
        nodes: &Nodes,
        at: Ordinal,
    ) -> Result<Rc<NodeDemand>, Failure> {
        let lacks_plugin = |index: &usize| nodes.scalar_resource(at, &request.served[*index].name).0 == 0;
        self.prepare(request, (0..request.served.len()).filter(lacks_plugin).collect())
    }

    /// Returns the node's score, which comes from the claims' prioritized lists of devices. Fails with the reason if
    /// the pod gets no devices on the node.
    pub(crate) fn evaluate(&self, request: &DeviceRequest, nodes: &Nodes, at: Ordinal) -> Result<i64, RejectionReason> {
        let score = match request.slot.map(|slot| self.verdict(request, slot, nodes, at)) {
            None => 0,
            Some(Verdict::Fits { score, .. }) => request.base_score + i64::from(score),
            Some(Verdict::NoFit(_)) => return Err(RejectionReason::Devices),
            Some(Verdict::InvalidPool) => return Err(RejectionReason::InvalidDevicePool),
            Some(Verdict::SearchLimit | Verdict::Unknown) => return Err(RejectionReason::DeviceSearchLimit),
        };
        match request.unavailable_claims(nodes.host(at)).next() {
            Some(_) => Err(RejectionReason::DevicesElsewhere),
            None => Ok(score),
        }
    }

    fn verdict(&self, request: &DeviceRequest, slot: usize, nodes: &Nodes, at: Ordinal) -> Verdict {
        let cached = &self.verdicts.columns[slot][at.index()];
        let is_valid = match cached.get() {
            Verdict::Unknown => false,
            Verdict::Fits { allocation_count, .. } => {
                request.is_optimistic.get() || allocation_count == self.verdicts.allocation_count
            }
            _ => true,
        };
        if !is_valid {
            cached.set(self.search_node(request, nodes, at));
        }
        cached.get()
    }

    fn search_node(&self, request: &DeviceRequest, nodes: &Nodes, at: Ordinal) -> Verdict {
        let needs = self.demand_on(request, nodes, at);
        let Search { budget, error, is_cut_short, .. } = &mut *request.search.borrow_mut();
        if error.is_some() {
            return Verdict::Unknown;
        }
        let has_few_steps = budget.spent() > DEVICE_SEARCH_STEPS_MAX / 2;
        match needs.and_then(|needs| self.inventory.allocate(nodes.host(at).into(), &needs.demand, budget)) {
            Ok(solution) => {
                Verdict::Fits { score: solution.score() as i32, allocation_count: self.verdicts.allocation_count }
            }
            Err(Failure::NoFit) => Verdict::NoFit(None),
            Err(Failure::InvalidPool) => Verdict::InvalidPool,
            Err(Failure::SearchLimit) if has_few_steps => {
                *is_cut_short = true;
                Verdict::Unknown
            }
            Err(Failure::SearchLimit) => Verdict::SearchLimit,
            Err(failure) => {
                *error = Some(failure.to_string());
                Verdict::Unknown
            }
        }
    }

    /// Says which request lacks devices on a node.
    pub(crate) fn shortages(&self, request: &DeviceRequest, nodes: &Nodes, at: Ordinal) -> Vec<Shortage> {
        let Ok(needs) = self.demand_on(request, nodes, at) else { return Vec::new() };
        self.inventory.explain(nodes.host(at).into(), &needs.demand, &mut request.search.borrow_mut().budget)
    }

    pub(crate) fn closest_node(&self, request: &DeviceRequest, nodes: &Nodes, rejected: &[Ordinal]) -> Option<Ordinal> {
        let column = &self.verdicts.columns[request.slot?];
        let closeness = |at: &&Ordinal| match column[at.index()].get() {
            Verdict::NoFit(None) => {
                let closeness = self.shortages(request, nodes, **at).iter().map(Closeness::of).max();
                column[at.index()].set(Verdict::NoFit(closeness));
                closeness
            }
            Verdict::NoFit(closeness) => closeness,
            _ => Some(Closeness { has_selected_devices: true, ..Closeness::default() }),
        };
        rejected.iter().max_by_key(closeness).copied()
    }
}
