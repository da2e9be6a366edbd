//! Explains a failed search by describing the furthest point that it reached.

use std::collections::BTreeMap;

use knarr_value::Str;

use super::fit::Misfit;
use super::{Pick, Search};
use crate::demand::Request;
use crate::{Cause, Failure, Shortage};

/// A message shows at most this many characters of a selector.
const SELECTOR_CHARS_MAX: usize = 120;

/// The best attempt at each alternative of the furthest request reached. The key is the alternative's rank.
pub type DeadEnds<'a> = BTreeMap<usize, DeadEnd<'a>>;

pub struct DeadEnd<'a> {
    request: &'a Request,
    found: usize,
    picks: Vec<Pick<'a>>,
}

impl<'a> Search<'a> {
    pub(super) fn record_progress(&mut self, request: &'a Request) {
        let Some(dead_ends) = &mut self.dead_ends else { return };
        if request.index < self.furthest_request {
            return;
        }
        dead_ends.retain(|_, known| known.request.index == request.index);
        let found = self.picks.iter().rev().take_while(|pick| pick.request.index == request.index).count();
        if dead_ends.get(&request.rank).is_none_or(|known| known.found < found) {
            dead_ends.insert(request.rank, DeadEnd { request, found, picks: self.picks.clone() });
        }
    }

    pub(super) fn shortages(&mut self) -> Result<Vec<Shortage>, Failure> {
        self.dead_ends.take().unwrap_or_default().into_values().map(|dead_end| self.describe(dead_end)).collect()
    }

    fn describe(&mut self, DeadEnd { request, mut found, picks }: DeadEnd<'a>) -> Result<Shortage, Failure> {
        self.picks = picks;
        let needed = self.device_count(request)?.max(1);
        let mut causes = BTreeMap::new();
        for candidate in self.candidates() {
            if self.picks_of(candidate).any(|pick| pick.request.index == request.index) {
                continue;
            }
            // An unsuitable device is reported as such, even if it is also in use.
            let result = match self.check_suitable(request, candidate) {
                Ok(_) | Err(Misfit::Fatal(_)) => self.check_fit(request, candidate),
                Err(misfit) => Err(misfit),
            };
            let cause = match result {
                Ok(_) if self.room_in_claim(request) == 0 => Cause::TooManyDevices,
                Ok(pick) => {
                    self.picks.push(pick);
                    found += 1;
                    continue;
                }
                Err(Misfit::Unrelated) => continue,
                Err(Misfit::Selector(source)) => Cause::Selector(abbreviate(source)),
                Err(Misfit::InUse) => Cause::InUse,
                Err(Misfit::Picked) => Cause::OtherRequest,
                Err(Misfit::Capacity(name)) => Cause::Capacity(name.into()),
                Err(Misfit::Counters) => Cause::Counters,
                Err(Misfit::Taint(key)) => Cause::Taint(key.into()),
                Err(Misfit::Constraint(attribute)) => Cause::Constraint(attribute.into()),
                Err(Misfit::Fatal(failure)) => return Err(*failure),
            };
            *causes.entry(cause).or_default() += 1;
        }
        for (_, cause) in &self.supply.unusable_pools {
            *causes.entry(cause.clone()).or_default() += 1;
        }
        Ok(Shortage {
            claim: request.claim.name.clone(),
            request: request.spec.name.clone(),
            class: request.spec.class.clone(),
            needed,
            found,
            causes: causes.into_iter().collect(),
        })
    }
}

/// The start of a selector, on one line.
fn abbreviate(source: &str) -> Str {
    let mut characters = source.split_whitespace().flat_map(|word| " ".chars().chain(word.chars())).skip(1);
    let start: Str = characters.by_ref().take(SELECTOR_CHARS_MAX).collect();
    if characters.next().is_some() { start + "..." } else { start }
}
