//! Decides a Service's `ipFamilyPolicy` and `ipFamilies`, before its addresses are allocated. IPv4 is the default.
//!
//! Source: kubernetes `pkg/registry/core/service/storage/alloc.go`, initIPFamilyFields.

use knarr_schema::FieldError;
use knarr_schema::path::Path;
use knarr_schema::rules::NULL;
use knarr_value::Value;

use super::rules::{check_addresses, string_list};
use crate::network::Family;
use crate::text;

const SINGLE_STACK: &str = "SingleStack";
const PREFER_DUAL_STACK: &str = "PreferDualStack";
const REQUIRE_DUAL_STACK: &str = "RequireDualStack";

/// The three fields of a valid spec that depend on each other.
struct FamilyFields<'v> {
    policy: &'v str,
    families: Vec<&'v str>,
    addresses: Vec<&'v str>,
}

impl<'v> FamilyFields<'v> {
    fn read(spec: &'v Value) -> Self {
        Self {
            policy: text(spec, "ipFamilyPolicy"),
            families: string_list(spec, "ipFamilies"),
            addresses: string_list(spec, "clusterIPs"),
        }
    }

    fn policy_error(&self, detail: String) -> FieldError {
        FieldError::invalid("spec.ipFamilyPolicy", self.policy, detail)
    }

    /// Applies the policy to the lists of addresses and families. Only SingleStack may shorten a list, and SingleStack
    /// allows no second entry.
    fn apply_policy(&mut self, old: &FamilyFields<'_>) -> Vec<FieldError> {
        let mut details = Vec::new();
        for (list, before, singular, plural) in [
            (&mut self.addresses, &old.addresses, "cluster IP", "cluster IPs"),
            (&mut self.families, &old.families, "IP family", "IP families"),
        ] {
            if self.policy != SINGLE_STACK {
                if (1..before.len()).contains(&list.len()) {
                    details.push(format!("must be 'SingleStack' to release the secondary {singular}"));
                }
            } else if list == before {
                list.truncate(1);
            } else if list.len() == 2 {
                details.push(format!(
                    "must be 'RequireDualStack' or 'PreferDualStack' when multiple {plural} are specified"
                ));
            }
        }
        details.into_iter().map(|detail| self.policy_error(detail)).collect()
    }

    /// Adds the IP family of each address that has no entry in the list of families yet.
    fn infer_families(&mut self, has_ipv6: bool) -> Vec<FieldError> {
        let mut errors = Vec::new();
        let addresses = self.addresses.iter().enumerate().take_while(|(_, address)| **address != "None");
        for (index, address) in addresses.skip(self.families.len()) {
            match Family::of(address) {
                Family::Ipv6 if !has_ipv6 => {
                    let (path, shown) = (format!("spec.clusterIPs[{index}]"), to_list(&self.addresses));
                    errors.push(FieldError::invalid(path, shown, "IPv6 is not configured on this cluster"));
                }
                family => self.families.push(family.name()),
            }
        }
        errors
    }

    /// Returns the errors for a Service that requires IPv6 in a cluster without IPv6.
    fn reject_ipv6(&self) -> Vec<FieldError> {
        let mut errors = Vec::new();
        if self.policy == REQUIRE_DUAL_STACK {
            errors.push(self.policy_error("this cluster is not configured for dual-stack services".to_owned()));
        }
        if let Some(index) = self.families.iter().position(|family| *family == "IPv6") {
            let path = format!("spec.ipFamilies[{index}]");
            errors.push(FieldError::invalid(path, "IPv6", "not configured on this cluster"));
        }
        errors
    }
}

pub fn to_list(texts: &[impl AsRef<str>]) -> Value {
    Value::List(texts.iter().map(|each| each.as_ref().into()).collect())
}

/// Whether the Service is headless and has no selector. Such a Service may have endpoints of any IP family, even if the
/// cluster lacks that family.
fn allows_any_family(spec: &Value) -> bool {
    text(spec, "clusterIP") == "None" && spec.get("selector").is_none_or(Value::is_empty)
}

/// Whether an update leaves the type, policy, addresses and families of a PreferDualStack Service unchanged. The
/// Service then gets no second family, even if the cluster has gained IPv6.
fn keeps_preference(spec: &Value, old: &Value) -> bool {
    let is_same = |field: &str| spec.get(field) == old.get(field);
    text(spec, "ipFamilyPolicy") == PREFER_DUAL_STACK
        && ["type", "ipFamilyPolicy", "clusterIPs", "ipFamilies"].into_iter().all(is_same)
}

/// Completes the policy and the families of a Service that is not an ExternalName. A change to SingleStack drops the
/// second address. `has_ipv6_range` tells whether a ServiceCIDR supplies IPv6 addresses.
pub fn resolve_families(service: &mut Value, old: Option<&Value>, has_ipv6_range: bool) -> Result<(), Vec<FieldError>> {
    let old_spec = old.and_then(|old| old.get("spec")).unwrap_or(&NULL);
    let spec = service.get("spec").unwrap_or(&NULL);
    if keeps_preference(spec, old_spec) {
        return Ok(());
    }
    let mut errors = Vec::new();
    check_addresses(spec, old_spec, &Path::ROOT.field("spec"), &mut errors);
    fail_on(errors)?;

    let before = FamilyFields::read(old_spec);
    let mut fields = FamilyFields::read(spec);
    let is_unrestricted = allows_any_family(spec);
    fields.policy = match (fields.policy, before.policy) {
        ("", "") if is_unrestricted => REQUIRE_DUAL_STACK,
        ("", "") => SINGLE_STACK,
        ("", policy) | (policy, _) => policy,
    };
    // A Service that already uses IPv6 stays writable while the last IPv6 range is being deleted. Otherwise nobody
    // could remove the Service's finalizers.
    let has_ipv6 = has_ipv6_range || (before.families.contains(&"IPv6") && !allows_any_family(old_spec));
    let mut errors = fields.apply_policy(&before);
    errors.extend(fields.infer_families(has_ipv6));
    fail_on(errors)?;
    if !has_ipv6 && !is_unrestricted {
        fail_on(fields.reject_ipv6())?;
    }

    if fields.families.is_empty() {
        fields.families.push("IPv4");
    }
    if fields.policy != SINGLE_STACK && fields.families.len() == 1 && (has_ipv6 || is_unrestricted) {
        fields.families.push(if fields.families[0] == "IPv4" { "IPv6" } else { "IPv4" });
    }
    let policy = Value::from(fields.policy);
    let (families, addresses) = (to_list(&fields.families), to_list(&fields.addresses));
    service.set_path(&["spec", "ipFamilyPolicy"], policy);
    service.set_path(&["spec", "ipFamilies"], families);
    if !addresses.is_empty() {
        service.set_path(&["spec", "clusterIPs"], addresses);
    }
    Ok(())
}

fn fail_on(errors: Vec<FieldError>) -> Result<(), Vec<FieldError>> {
    if errors.is_empty() { Ok(()) } else { Err(errors) }
}
