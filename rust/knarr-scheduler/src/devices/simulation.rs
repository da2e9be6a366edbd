//! Stands in for the API server and the claim controller, which a snapshot lacks.

use std::sync::Arc;

use knarr_value::{Str, Value};

use super::claim::Readiness;
use super::extended::owned_claim;
use super::{Consumer, Devices};
use crate::attachments::ClaimName;
use crate::pod::Pod;

impl Devices {
    pub(crate) fn put_template(&mut self, template: &Value) {
        let text = |field: &str| Str::from(template.str_at(&["metadata", field]));
        let spec = template.path(&["spec", "spec"]).cloned().unwrap_or_default();
        self.templates.insert((text("namespace"), text("name")), spec);
    }

    /// Creates the pod's missing claims from their templates. Fails if a template does not exist.
    pub(crate) fn create_claims(&mut self, pod: &mut Pod) -> Result<(), String> {
        let Some(mut devices) = pod.devices.clone().filter(|_| pod.node.is_empty()) else { return Ok(()) };
        for claim in &mut Arc::make_mut(&mut devices).claims {
            let template = &claim.template;
            if template.is_empty() || self.has_claim(&(pod.namespace.clone(), claim.name.clone())) {
                continue;
            }
            let spec = self.templates.get(&(pod.namespace.clone(), template.clone()));
            let spec = spec.ok_or_else(|| format!("resourceclaimtemplate {template:?} not found"))?;
            claim.name = format!("{}/{}", pod.name, claim.entry).into(); // no real claim has such a name
            let object = owned_claim(pod, &claim.name, spec.clone());
            self.put_claim(&(pod.namespace.clone(), claim.name.clone()), Some(&object));
        }
        pod.devices = Some(devices);
        Ok(())
    }

    /// Treats all decisions as stored. Returns whether a claim was deallocated.
    pub(crate) fn apply_writes(&mut self) -> bool {
        let mut has_released = false;
        while let Some(key) = self.writes.due.pop_front() {
            let Some(claim) = self.claims.get_mut(&key) else { continue };
            claim.stored.allocation = claim.allocation().cloned();
            let intent = std::mem::take(&mut claim.intent);
            claim.stored.reserved_for.extend(intent.waiting);
            if intent.releases {
                self.deallocate(&key);
                has_released = true;
            }
        }
        has_released
    }

    /// Frees the devices that only this pod has used.
    pub(crate) fn remove_consumer(&mut self, pod: &Pod) {
        for key in [self.reserved_claims(pod), self.generated_claims(pod)].concat() {
            let Some(claim) = self.claims.get_mut(&key) else { continue };
            claim.stored.reserved_for.remove(&Consumer::of(pod));
            if claim.stored.reserved_for.is_empty() {
                self.deallocate(&key);
            }
        }
    }

    fn deallocate(&mut self, key: &ClaimName) {
        if self.claims.get(key).is_some_and(|claim| claim.stored.is_for_extended_resources) {
            self.put_claim(key, None);
        }
        self.update_claim(key, |claim| {
            claim.stored.allocation = None;
            claim.stored.reserved_for.clear();
            claim.stored.readiness = Readiness::Ready;
        });
        self.has_grown = true;
    }
}
