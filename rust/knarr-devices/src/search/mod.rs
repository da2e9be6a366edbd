//! The depth-first search for devices on one node. The first solution wins.
//!
//! Its state is the stack of devices that it has picked, so backtracking is a pop. `fit` decides whether one more
//! device fits on that stack, `matching` ends hopeless searches early, and `shortage` explains a failure.

mod fit;
mod matching;
mod shortage;

use knarr_base::limits::DEVICES_PER_POD_MAX;

use crate::allocation::DEVICES_MAX;
use crate::capacity::Amounts;
use crate::demand::{Request, too_many_devices};
use crate::inventory::{Offer, Supply};
use crate::slice::Device;
use crate::solution::ChosenDevice;
use crate::taints::TaintRules;
use crate::{Budget, Cause, Demand, Failure, Inventory, Node, Shortage, Solution};
use fit::Misfit;
use shortage::DeadEnds;

/// The number of failures after which a search runs the check in `matching`. Most searches end sooner.
const FAILURES_BEFORE_MATCHING: usize = 4;

impl Inventory {
    /// Chooses devices on a node, without marking them as in use.
    pub fn allocate(&self, node: Node<'_>, demand: &Demand, budget: &mut Budget) -> Result<Solution, Failure> {
        let supply = self.supply(node);
        let mut search = Search::new(&self.rules, &supply, node, demand, budget);
        let outcome = search.run();
        budget.deduct(&search.budget);
        if outcome? == Outcome::Solved {
            return Ok(search.into_solution());
        }
        let has_invalid_pool = supply.unusable_pools.iter().any(|(_, cause)| *cause != Cause::IncompletePool);
        Err(if has_invalid_pool { Failure::InvalidPool } else { Failure::NoFit })
    }

    /// Repeats a failed search to explain it. Describes what is missing for each alternative of the furthest request
    /// that the search reached.
    pub fn explain(&self, node: Node<'_>, demand: &Demand, budget: &mut Budget) -> Vec<Shortage> {
        let supply = self.supply(node);
        let mut search = Search::new(&self.rules, &supply, node, demand, budget);
        search.dead_ends = Some(DeadEnds::default());
        let outcome = search.run();
        budget.deduct(&search.budget);
        if matches!(outcome, Ok(Outcome::Solved) | Err(Failure::Invalid(_))) {
            return Vec::new();
        }
        search.budget = budget.part_for_node();
        let shortages = search.shortages();
        budget.deduct(&search.budget);
        shortages.unwrap_or_default()
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Outcome {
    Solved,
    /// The search failed, but may succeed with other devices for the earlier requests.
    Stuck,
    /// The claim has too many devices. Only a smaller alternative of an earlier request can help.
    ClaimFull,
    /// The search failed, and backtracking cannot help.
    Hopeless,
}

/// An iterator over a node's devices, starting at some position.
#[derive(Clone)]
struct Candidates<'a> {
    offers: &'a [Offer<'a>],
    device_index: usize,
}

#[derive(Clone, Copy)]
struct Candidate<'a> {
    offer: &'a Offer<'a>,
    device: &'a Device,
    device_index: usize,
}

impl<'a> Iterator for Candidates<'a> {
    type Item = Candidate<'a>;

    fn next(&mut self) -> Option<Candidate<'a>> {
        loop {
            let (offer, rest) = self.offers.split_first()?;
            let device_index = self.device_index;
            if let Some(device) = offer.slice.devices.get(device_index) {
                self.device_index += 1;
                return Some(Candidate { offer, device, device_index });
            }
            *self = Self { offers: rest, device_index: 0 };
        }
    }
}

impl Candidate<'_> {
    fn id(&self) -> String {
        format!("{}/{}", self.offer.slice.pool, self.device.name)
    }
}

#[derive(Clone)]
struct Pick<'a> {
    request: &'a Request,
    candidate: Candidate<'a>,
    /// Empty unless the device is shareable.
    consumed: Amounts,
    /// Whether this pick consumes the device's counters. For a shared device, only the first share does.
    consumes_counters: bool,
}

struct Search<'a> {
    rules: &'a TaintRules,
    supply: &'a Supply<'a>,
    node: Node<'a>,
    requests: &'a [Vec<Request>],
    budget: Budget,
    picks: Vec<Pick<'a>>,
    failure_count: usize,
    /// The index of the furthest request that the search has reached.
    furthest_request: usize,
    /// The index of a request that can never be satisfied, once `matching` has found one.
    impossible_request: Option<usize>,
    /// Where the search got stuck. Recorded only when the search runs for an explanation.
    dead_ends: Option<DeadEnds<'a>>,
}

impl<'a> Search<'a> {
    fn new(rules: &'a TaintRules, supply: &'a Supply<'a>, node: Node<'a>, demand: &'a Demand, budget: &Budget) -> Self {
        Self {
            rules,
            supply,
            node,
            requests: &demand.requests,
            budget: budget.part_for_node(),
            picks: Vec::new(),
            failure_count: 0,
            furthest_request: 0,
            impossible_request: None,
            dead_ends: None,
        }
    }

    fn candidates(&self) -> Candidates<'a> {
        Candidates { offers: &self.supply.offers, device_index: 0 }
    }

    fn run(&mut self) -> Result<Outcome, Failure> {
        for claim in self.requests.chunk_by(|a, b| a[0].claim_index == b[0].claim_index) {
            self.check_claim_size(claim)?;
        }
        self.solve_from(0)
    }

    /// Fails if even the smallest alternatives have too many devices for one claim.
    fn check_claim_size(&mut self, requests: &'a [Vec<Request>]) -> Result<(), Failure> {
        let mut total = 0;
        for alternatives in requests {
            let mut count = usize::MAX;
            for request in alternatives {
                count = count.min(self.device_count(request)?);
            }
            if count > DEVICES_MAX - total {
                let problem = format!(
                    "adding {count} devices exceeds the claim limit of {DEVICES_MAX}, with {total} already accounted for"
                );
                return Err(alternatives[0].claim.request_error(alternatives[0].spec.request_name(), &problem));
            }
            total += count;
        }
        Ok(())
    }

    fn device_count(&mut self, request: &'a Request) -> Result<usize, Failure> {
        self.budget.spend(1)?;
        request.spec.count.map_or_else(|| Ok(self.all_devices(request)?.len()), Ok)
    }

    /// The devices that a request with the allocation mode `All` needs, whether or not they are free.
    fn all_devices(&mut self, request: &'a Request) -> Result<Vec<Candidate<'a>>, Failure> {
        if let Some((pool, cause)) = self.supply.unusable_pools.first() {
            let state = if *cause == Cause::IncompletePool { "being updated" } else { "invalid" };
            return Err(request.error(&format!("asks for all devices, but resource pool {pool} is currently {state}")));
        }
        let mut devices = Vec::new();
        for candidate in self.candidates() {
            match self.check_suitable(request, candidate) {
                Ok(_) => devices.push(candidate),
                Err(misfit) => misfit.ignore()?,
            }
        }
        Ok(devices)
    }

    /// The number of devices that the request's claim can still take.
    fn room_in_claim(&self, request: &Request) -> usize {
        DEVICES_MAX - self.picks_of_claim(request).count()
    }

    fn picks_of_claim(&self, request: &Request) -> impl Iterator<Item = &Pick<'a>> {
        self.picks.iter().rev().take_while(|pick| pick.request.claim_index == request.claim_index)
    }

    /// Picks devices for the request at `index` and all later ones. If that fails, the stack is as before.
    fn solve_from(&mut self, index: usize) -> Result<Outcome, Failure> {
        if self.picks.len() > DEVICES_PER_POD_MAX {
            return Err(too_many_devices());
        }
        let Some(alternatives) = self.requests.get(index) else { return Ok(Outcome::Solved) };
        self.furthest_request = self.furthest_request.max(index);
        let room = self.room_in_claim(&alternatives[0]);
        let mut is_claim_full = room < DEVICES_MAX;
        for request in alternatives {
            self.budget.spend(1)?;
            self.record_progress(request);
            let outcome = match request.spec.count {
                Some(count) if count > room => Outcome::ClaimFull,
                Some(count) => self.pick_some(request, count, self.candidates())?,
                None => self.pick_all(request)?,
            };
            match outcome {
                Outcome::Solved | Outcome::Hopeless => return Ok(outcome),
                Outcome::Stuck => is_claim_full = false,
                Outcome::ClaimFull => {}
            }
        }
        self.failure_count += 1;
        if self.failure_count == FAILURES_BEFORE_MATCHING {
            self.impossible_request = self.find_impossible_request()?;
        }
        Ok(match self.impossible_request {
            // A search for an explanation continues until it reaches the impossible request, in order to describe it.
            Some(impossible) if self.dead_ends.is_none() || impossible == self.furthest_request => Outcome::Hopeless,
            _ if is_claim_full => Outcome::ClaimFull,
            _ => Outcome::Stuck,
        })
    }

    /// Picks `count` more devices from `rest`, and goes on to the next request.
    fn pick_some(&mut self, request: &'a Request, count: usize, mut rest: Candidates<'a>) -> Result<Outcome, Failure> {
        if count == 0 {
            return self.solve_from(request.index + 1);
        }
        while let Some(candidate) = rest.next() {
            match self.check_fit(request, candidate) {
                Ok(pick) => self.picks.push(pick),
                Err(misfit) => {
                    misfit.ignore()?;
                    continue;
                }
            }
            self.record_progress(request);
            let outcome = self.pick_some(request, count - 1, rest.clone())?;
            if outcome == Outcome::Solved {
                return Ok(outcome);
            }
            self.picks.pop();
            if outcome != Outcome::Stuck {
                return Ok(outcome);
            }
            if count > 1 && !self.has_enough(request, count, rest.clone())? {
                break;
            }
        }
        Ok(Outcome::Stuck)
    }

    /// Whether `rest` has at least `count` devices that fit individually. Without this check, a search for 17 devices
    /// on a node with 16 would try all subsets.
    fn has_enough(&mut self, request: &'a Request, count: usize, rest: Candidates<'a>) -> Result<bool, Failure> {
        let mut found = 0;
        for candidate in rest {
            found += usize::from(self.may_fit(request, candidate)?);
            if found == count {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Picks all suitable devices, of which there must be at least one, and goes on to the next request.
    fn pick_all(&mut self, request: &'a Request) -> Result<Outcome, Failure> {
        let devices = self.all_devices(request)?;
        if devices.len() > self.room_in_claim(request) {
            return Ok(Outcome::ClaimFull);
        }
        let before = self.picks.len();
        for candidate in &devices {
            match self.check_fit(request, *candidate) {
                Ok(pick) => self.picks.push(pick),
                Err(Misfit::Constraint(_)) => {
                    let reason = "a claim constraint would not be satisfied";
                    return Err(request.error(&format!("cannot add device {} because {reason}", candidate.id())));
                }
                Err(misfit) => {
                    misfit.ignore()?;
                    break;
                }
            }
        }
        let has_all = !devices.is_empty() && self.picks.len() == before + devices.len();
        let outcome = if has_all { self.solve_from(request.index + 1)? } else { Outcome::Stuck };
        if outcome != Outcome::Solved {
            self.picks.truncate(before);
        }
        Ok(outcome)
    }

    fn into_solution(self) -> Solution {
        let by_request = self.picks.chunk_by(|a, b| a.request.index == b.request.index);
        let score = by_request.map(|picks| picks[0].request.spec.score).sum();
        let chosen = |pick: Pick<'_>| ChosenDevice {
            request_index: pick.request.index,
            rank: pick.request.rank,
            slice: pick.candidate.offer.slice.clone(),
            device_index: pick.candidate.device_index,
            consumed: pick.consumed,
        };
        Solution { devices: self.picks.into_iter().map(chosen).collect(), score }
    }
}
