//! Whether a device fits a request, given the allocations and the devices picked so far.

use std::ptr;

use knarr_value::{Quantity, quote};

use super::{Candidate, Pick, Search};
use crate::Failure;
use crate::capacity::Amounts;
use crate::demand::Request;
use crate::pool::Usage;

/// Why a device does not fit. Unlike a [`crate::Cause`], it borrows its strings instead of copying them.
pub enum Misfit<'a> {
    /// The device is of another class, or on another node.
    Unrelated,
    Selector(&'a str),
    InUse,
    Picked,
    Capacity(&'a str),
    Counters,
    Taint(&'a str),
    Constraint(&'a str),
    /// The search must end.
    Fatal(Box<Failure>),
}

impl From<Failure> for Misfit<'_> {
    fn from(failure: Failure) -> Self {
        Self::Fatal(Box::new(failure))
    }
}

impl Misfit<'_> {
    /// Ignores the misfit, unless it is fatal.
    pub fn ignore(self) -> Result<(), Failure> {
        if let Self::Fatal(failure) = self { Err(*failure) } else { Ok(()) }
    }
}

impl<'a> Search<'a> {
    pub(super) fn check_fit(&mut self, request: &'a Request, candidate: Candidate<'a>) -> Result<Pick<'a>, Misfit<'a>> {
        self.budget.spend(1 + self.picks.len() as u64 / 16)?;
        let device = candidate.device;
        let usage = candidate.offer.pool.usage(&device.name);
        self.check_free(request, candidate, usage)?;
        let consumed = self.check_suitable(request, candidate)?;
        let is_further_share = device.is_shareable && (usage.is_some() || self.picks_of(candidate).next().is_some());
        let consumes_counters = !is_further_share && !device.counters.is_empty();
        if consumes_counters {
            self.check_counters(candidate)?;
        }
        self.check_taints(request, candidate)?;
        self.check_constraints(request, candidate)?;
        self.check_capacity_left(candidate, usage, &consumed)?;
        Ok(Pick { request, candidate, consumed, consumes_counters })
    }

    /// Looks ahead to see whether a device may fit. A device whose check raises an error is treated as fitting, because
    /// the error matters only if the search reaches that device.
    pub(super) fn may_fit(&mut self, request: &'a Request, candidate: Candidate<'a>) -> Result<bool, Failure> {
        let result = self.check_fit(request, candidate);
        self.budget.spend(0)?;
        Ok(matches!(result, Ok(_) | Err(Misfit::Fatal(_))))
    }

    pub(super) fn picks_of(&self, candidate: Candidate<'a>) -> impl Iterator<Item = &Pick<'a>> {
        self.picks.iter().filter(move |pick| ptr::eq(pick.candidate.device, candidate.device))
    }

    fn check_free(&self, request: &Request, candidate: Candidate<'a>, usage: Option<&Usage>) -> Result<(), Misfit<'a>> {
        let is_admin = request.spec.has_admin_access;
        let is_exclusive = !candidate.device.is_shareable;
        // A driver may change whether a device is shareable while the device is in use. So check both whether an
        // allocation is exclusive and whether the device is exclusive now.
        if !is_admin && usage.is_some_and(|usage| usage.exclusive_count > 0 || is_exclusive) {
            return Err(Misfit::InUse);
        }
        let conflicts = |pick: &Pick<'_>| !is_admin || pick.request.claim_index == request.claim_index;
        if is_exclusive && self.picks_of(candidate).any(conflicts) { Err(Misfit::Picked) } else { Ok(()) }
    }

    /// Checks whether the device matches the request, even if it is in use. Returns the capacity that a share of the
    /// device consumes.
    pub(super) fn check_suitable(
        &mut self,
        request: &'a Request,
        candidate: Candidate<'a>,
    ) -> Result<Amounts, Misfit<'a>> {
        let slice = candidate.offer.slice;
        let device = candidate.device;
        let requested = &request.spec.capacity;
        self.budget.spend(1 + (device.capacity.len() * if requested.is_empty() { 1 } else { 4 }) as u64)?;
        let is_on_node = slice.nodes.is_some() || device.nodes.as_ref().is_some_and(|nodes| nodes.includes(self.node));
        let class = format_args!("class {}", request.class.name);
        if !is_on_node
            || request.class_selectors.first_mismatch(&class, &slice.pool, device, &mut self.budget)?.is_some()
        {
            return Err(Misfit::Unrelated);
        }
        if let Some(index) = request.selectors.first_mismatch(&request.claim, &slice.pool, device, &mut self.budget)? {
            return Err(Misfit::Selector(&request.spec.selectors[index]));
        }
        consumption(request, candidate)
    }

    fn check_capacity_left(
        &mut self,
        candidate: Candidate<'a>,
        usage: Option<&Usage>,
        consumed: &Amounts,
    ) -> Result<(), Misfit<'a>> {
        if consumed.is_empty() {
            return Ok(());
        }
        for capacity in &candidate.device.capacity {
            self.budget.spend(1 + self.picks.len() as u64)?;
            let others = self.picks_of(candidate).map(|pick| &pick.consumed).chain(usage.map(|usage| &usage.consumed));
            if sum(others.chain([consumed]), &capacity.name) > capacity.total {
                return Err(Misfit::Capacity(&capacity.name));
            }
        }
        Ok(())
    }

    fn check_counters(&mut self, Candidate { offer, device, .. }: Candidate<'a>) -> Result<(), Misfit<'a>> {
        let competes = |pick: &&Pick<'_>| pick.consumes_counters && ptr::eq(pick.candidate.offer.pool, offer.pool);
        for (name, _) in device.counters.entries() {
            self.budget.spend(2 + self.picks.len() as u64)?;
            let others = self.picks.iter().filter(competes).map(|pick| &pick.candidate.device.counters);
            let needed = sum(others.chain([&device.counters]), name);
            if offer.generation.is_overdrawn
                || offer.generation.counters_left.get(name).is_none_or(|left| left < needed)
            {
                return Err(Misfit::Counters);
            }
        }
        Ok(())
    }

    fn check_taints(
        &mut self,
        request: &Request,
        Candidate { offer, device, .. }: Candidate<'a>,
    ) -> Result<(), Misfit<'a>> {
        let tolerations = &request.spec.tolerations;
        for taint in device.taints.iter().chain(self.rules.taints_of(&offer.slice.pool, &device.name)) {
            self.budget.spend(1 + tolerations.len() as u64 / 4)?;
            if !tolerations.iter().any(|toleration| toleration.tolerates(&taint.key, &taint.value, &taint.effect)) {
                return Err(Misfit::Taint(&taint.key));
            }
        }
        Ok(())
    }

    fn check_constraints(&mut self, request: &'a Request, candidate: Candidate<'a>) -> Result<(), Misfit<'a>> {
        let constraints = request.claim.constraints.iter().enumerate();
        for (index, constraint) in constraints.filter(|(index, _)| request.is_constrained[*index]) {
            let attribute = |of: Candidate<'a>| of.device.attribute(&of.offer.slice.pool.driver, &constraint.attribute);
            let value = attribute(candidate);
            // Under a match constraint, all earlier picks have the same value, so one comparison is enough.
            let comparisons = if constraint.is_distinct { self.picks_of_claim(request).count() } else { 1 };
            self.budget.spend(((1 + comparisons) * (1 + candidate.device.attributes.len() / 8)) as u64)?;
            let mut others =
                self.picks_of_claim(request).filter(|pick| pick.request.is_constrained[index]).take(comparisons);
            if value.is_none() || others.any(|pick| (attribute(pick.candidate) == value) == constraint.is_distinct) {
                return Err(Misfit::Constraint(&constraint.attribute));
            }
        }
        Ok(())
    }
}

/// Checks the requested capacity against the device's total, ignoring current use. Returns the capacity that the
/// request consumes if the device is shareable.
fn consumption<'a>(request: &'a Request, candidate: Candidate<'a>) -> Result<Amounts, Misfit<'a>> {
    let device = candidate.device;
    for (name, _) in request.spec.capacity.entries() {
        if !device.capacity.iter().any(|capacity| capacity.name == *name) {
            return Err(Misfit::Capacity(name));
        }
    }
    let mut consumed = Amounts::default();
    let mut misfit = None;
    for capacity in &device.capacity {
        match capacity.consumption(request.spec.capacity.get(&capacity.name)) {
            Ok(Some(amount)) if device.is_shareable => consumed.add(&capacity.name, amount),
            Ok(Some(_)) => {}
            // Do not return yet, because an error in a later capacity takes precedence.
            Ok(None) => misfit = misfit.or(Some(Misfit::Capacity(&capacity.name))),
            Err(why) => {
                let id = if request.spec.count.is_some() { candidate.id() } else { device.name.to_string() };
                let problem = format!("checking capacity for device {id}: capacity {}: {why}", quote(&capacity.name));
                return Err(request.error(&problem).into());
            }
        }
    }
    misfit.map_or(Ok(consumed), Err)
}

fn sum<'a>(amounts: impl Iterator<Item = &'a Amounts>, name: &str) -> Quantity {
    amounts.filter_map(|amounts| amounts.get(name)).fold(Quantity::new(0), |sum, amount| sum.add(&amount))
}
