//! Proves that a node has too few devices, without trying every permutation. Nine requests for eight devices would have
//! 40,320 permutations.
//!
//! It solves an easier problem, a bipartite matching of requests and devices. That ignores how picks affect each other
//! through constraints, counters and capacity. If the easier problem has no solution, the real one has none.

use std::collections::BTreeSet;

use super::Search;
use crate::demand::Request;
use crate::{Budget, Failure, HashMap, HashSet};

/// A request needs exclusive use of at least `count` devices. `devices` holds the positions of the candidates.
struct Need {
    count: usize,
    devices: BTreeSet<usize>,
}

impl<'a> Search<'a> {
    /// Returns the index of the first request that cannot be satisfied together with the requests before it.
    pub(super) fn find_impossible_request(&mut self) -> Result<Option<usize>, Failure> {
        let picks = std::mem::take(&mut self.picks);
        let result = self.match_requests();
        self.picks = picks;
        result
    }

    fn match_requests(&mut self) -> Result<Option<usize>, Failure> {
        let mut needs = Vec::new();
        let mut matching = Matching::default();
        for (index, alternatives) in self.requests.iter().enumerate() {
            let Some(need) = self.least_need(alternatives)? else { return Ok(Some(index)) };
            needs.push(need);
            for _ in 0..needs[index].count {
                matching.visited.clear();
                if !matching.add_device(index, &needs, &mut self.budget)? {
                    return Ok(Some(index));
                }
            }
        }
        Ok(None)
    }

    /// Returns a lower bound on what a request needs, over all its alternatives. None if no alternative has enough
    /// devices.
    fn least_need(&mut self, alternatives: &'a [Request]) -> Result<Option<Need>, Failure> {
        let mut least = None;
        for request in alternatives {
            let count = self.device_count(request)?.max(1);
            let mut exclusive = Vec::new();
            let mut shared_count = 0;
            for (position, candidate) in self.candidates().enumerate() {
                if !self.may_fit(request, candidate)? {
                    continue;
                }
                if candidate.device.is_shareable || request.spec.has_admin_access {
                    shared_count += 1;
                } else {
                    exclusive.push(position);
                }
            }
            if exclusive.len() + shared_count >= count {
                let need = least.get_or_insert(Need { count, devices: BTreeSet::new() });
                need.count = need.count.min(count.saturating_sub(shared_count));
                need.devices.extend(exclusive);
            }
        }
        Ok(least)
    }
}

#[derive(Default)]
struct Matching {
    request_by_device: HashMap<usize, usize>,
    /// The requests that the current search for an augmenting path has visited.
    visited: HashSet<usize>,
}

impl Matching {
    /// Gives a request one more device. The device is free, or belongs to a request that can switch to another device.
    fn add_device(&mut self, request: usize, needs: &[Need], budget: &mut Budget) -> Result<bool, Failure> {
        if !self.visited.insert(request) {
            return Ok(false);
        }
        let devices = &needs[request].devices;
        budget.spend(devices.len().min(self.request_by_device.len()) as u64)?;
        if let Some(free) = devices.iter().find(|device| !self.request_by_device.contains_key(*device)) {
            self.request_by_device.insert(*free, request);
            return Ok(true);
        }
        for device in devices {
            if self.add_device(self.request_by_device[device], needs, budget)? {
                self.request_by_device.insert(*device, request);
                return Ok(true);
            }
        }
        Ok(false)
    }
}
