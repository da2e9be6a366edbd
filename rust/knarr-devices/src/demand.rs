//! The requests of a pod's claims, prepared for the search. Whatever is the same on all nodes is looked up only once.

use std::sync::Arc;

use knarr_base::limits::DEVICES_PER_POD_MAX;

use crate::claim::Alternative;
use crate::selectors::Selectors;
use crate::{Budget, Claim, Class, Failure, Inventory};

/// The claims that are to be allocated together.
#[derive(Clone, Debug)]
pub struct Demand {
    pub(crate) claims: Vec<Arc<Claim>>,
    /// The requests of all claims in order, each with its alternatives.
    pub(crate) requests: Vec<Vec<Request>>,
}

/// One alternative of a request, with its class and compiled selectors.
#[derive(Clone, Debug)]
pub struct Request {
    pub claim: Arc<Claim>,
    pub claim_index: usize,
    /// This alternative is at `[index][rank]` in [`Demand::requests`].
    pub index: usize,
    pub rank: usize,
    pub spec: Alternative,
    pub class: Arc<Class>,
    pub class_selectors: Arc<Selectors>,
    pub selectors: Arc<Selectors>,
    /// For each constraint of the claim, whether it applies.
    pub is_constrained: Vec<bool>,
}

impl Request {
    pub fn error(&self, problem: &str) -> Failure {
        self.claim.request_error(self.spec.own_name(), problem)
    }
}

pub fn too_many_devices() -> Failure {
    Failure::Invalid(format!("the claims of one pod may ask for at most {DEVICES_PER_POD_MAX} devices"))
}

impl Inventory {
    /// Looks up the classes and compiles the selectors of claims that are not allocated yet.
    pub fn prepare(&self, claims: &[Arc<Claim>], budget: &mut Budget) -> Result<Demand, Failure> {
        if claims.iter().map(|claim| claim.requests.len()).sum::<usize>() > DEVICES_PER_POD_MAX {
            return Err(too_many_devices());
        }
        let mut requests = Vec::new();
        for (claim_index, claim) in claims.iter().enumerate() {
            claim.check_supported()?;
            for alternatives in &claim.requests {
                let index = requests.len();
                let resolve = |(rank, spec): (usize, &Alternative)| {
                    let missing = || Failure::MissingClass { request: spec.name.clone(), class: spec.class.clone() };
                    let class = self.classes.get(&spec.class).ok_or_else(missing)?;
                    Ok(Request {
                        claim: claim.clone(),
                        claim_index,
                        index,
                        rank,
                        spec: spec.clone(),
                        class: class.clone(),
                        class_selectors: self.selectors.compile(&class.selectors, budget)?,
                        selectors: self.selectors.compile(&spec.selectors, budget)?,
                        is_constrained: claim.constraints.iter().map(|each| spec.is_among(&each.requests)).collect(),
                    })
                };
                requests.push(alternatives.iter().enumerate().map(resolve).collect::<Result<_, Failure>>()?);
            }
        }
        Ok(Demand { claims: claims.to_vec(), requests })
    }
}
