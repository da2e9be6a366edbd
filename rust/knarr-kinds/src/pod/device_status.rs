//! Checks that the devices in a pod's status belong to requests or claims of its containers.

use std::collections::{BTreeMap, BTreeSet};

use knarr_schema::path::Path;
use knarr_schema::rules::{NULL, Scope};
use knarr_schema::{FieldError, check_format, formats};
use knarr_value::Value;

use crate::{index_by_field, list, parse_quantity, text};

const EXTENDED_CLAIM: &str = "extendedResourceClaimStatus";
const HEALTH: &str = "allocatedResourcesStatus";
const UNKNOWN_CLAIM: &str = "must match one of the container's resource claims as 'claim:<claimName>/<requestName>' when container.resources.claims[*].request is set or 'claim:<claimName>' when it is empty";

type Containers<'v> = BTreeMap<&'v str, &'v Value>;
/// The `claim:` names that each container's status may list, as pairs of container name and `claim:` name.
type ClaimNames<'v> = BTreeSet<(&'v str, String)>;

/// Validates the claim for extended resources, and the names in the health reports of a Pod's containers.
pub fn validate_device_status(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    const STATUSES: [&str; 2] = ["containerStatuses", "initContainerStatuses"];
    let (spec, status, path) = (scope.get("spec"), scope.get("status"), scope.path.field("status"));
    let extended = status.get(EXTENDED_CLAIM).unwrap_or(&NULL);
    if extended.is_null() && STATUSES.iter().flat_map(|field| list(status, field)).all(|one| one.get(HEALTH).is_none())
    {
        return;
    }
    let mut containers = index_by_field(list(spec, "initContainers"), "name");
    containers.extend(index_by_field(list(spec, "containers"), "name"));
    validate_request_mappings(extended, &containers, &path.field(EXTENDED_CLAIM), errors);
    let claims = claim_names(&containers, extended);
    for field in STATUSES {
        for (index, one) in list(status, field).iter().enumerate() {
            if let Some(container) = containers.get(text(one, "name")) {
                validate_health_names(one, container, &claims, &path.field(field).index(index), errors);
            }
        }
    }
}

fn request_of<'v>(container: &'v Value, resource: &str) -> Option<&'v Value> {
    container.path(&["resources", "requests", resource])
}

fn validate_request_mappings(
    claim: &Value,
    containers: &Containers<'_>,
    path: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    const FIELDS: [&str; 3] = ["containerName", "resourceName", "requestName"];
    let (mappings, mut seen) = (path.field("requestMappings"), BTreeSet::new());
    for (index, mapping) in list(claim, "requestMappings").iter().enumerate() {
        let place = mappings.index(index);
        let [container, resource, request] = FIELDS.map(|field| text(mapping, field));
        match containers.get(container) {
            None => {
                let detail = "must match the name of an entry in spec.initContainers.name or spec.containers.name";
                errors.push(FieldError::invalid(place.child("containerName"), container, detail));
            }
            Some(container) if request_of(container, resource).is_none() => {
                let detail = "must match the extended resource name of an entry in spec.initContainers.resources.requests or spec.containers.resources.requests";
                errors.push(FieldError::invalid(place.child("resourceName"), resource, detail));
            }
            Some(_) => {}
        }
        check_format(formats::validate_dns1123_label, request, &path.field("requestName"), errors);
        if !seen.insert((container, resource, request)) {
            errors.extend(FIELDS.map(|field| FieldError::duplicate(place.child(field), text(mapping, field))));
        }
    }
}

fn claim_names<'v>(containers: &Containers<'v>, extended: &'v Value) -> ClaimNames<'v> {
    let join = |claim: &str, request: &str| match request {
        "" => format!("claim:{claim}"),
        request => format!("claim:{claim}/{request}"),
    };
    let mut names = BTreeSet::new();
    for (name, container) in containers {
        let claims = container.list_at(&["resources", "claims"]).iter();
        names.extend(claims.map(|claim| (*name, join(text(claim, "name"), text(claim, "request")))));
    }
    // Stop at an invalid claim name, which another rule rejects. Such a name could be very long, and the loop below
    // would copy it for each mapping.
    let claim = text(extended, "resourceClaimName");
    if !formats::validate_dns1123_subdomain(claim).is_empty() {
        return names;
    }
    for mapping in list(extended, "requestMappings") {
        let name = text(mapping, "containerName");
        let amount = containers.get(name).and_then(|container| request_of(container, text(mapping, "resourceName")));
        if amount.and_then(parse_quantity).is_some_and(|amount| !amount.is_zero()) {
            names.insert((name, join(claim, text(mapping, "requestName"))));
        }
    }
    names
}

fn validate_health_names(
    status: &Value,
    container: &Value,
    claims: &ClaimNames<'_>,
    path: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    for (index, resource) in list(status, HEALTH).iter().enumerate() {
        let name = text(resource, "name");
        let detail = match name.starts_with("claim:") {
            true if !claims.contains(&(text(container, "name"), name.to_owned())) => UNKNOWN_CLAIM,
            false if request_of(container, name).is_none() => "must match one of the container's resource requests",
            _ => continue,
        };
        errors.push(FieldError::invalid(path.field(HEALTH).index(index).child("name"), name, detail));
    }
}
