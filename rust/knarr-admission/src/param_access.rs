//! Checks that the author of a policy or binding may read the parameter objects. Otherwise the policy could leak them.
//!
//! Source: `pkg/registry/admissionregistration/validatingadmissionpolicy{,binding}/authz.go`.

use knarr_base::User;
use knarr_schema::FieldError;
use knarr_value::Value;

use crate::attributes::{AuthorizationAttributes, Cluster, Kind};
use crate::matching::GROUP;
use crate::policy::parse_param_kind;
use crate::variables::NULL;

/// Returns an error if the user may not read the parameters of a policy or binding.
pub fn check_param_access(
    kind: &str,
    new: &Value,
    old: Option<&Value>,
    user: &User,
    cluster: &dyn Cluster,
) -> Option<FieldError> {
    if user.groups.iter().any(|group| group == "system:masters") {
        return None;
    }
    match kind {
        "ValidatingAdmissionPolicy" | "MutatingAdmissionPolicy" => check_policy(new, old, user, cluster),
        "ValidatingAdmissionPolicyBinding" => check_binding("validatingadmissionpolicies", new, user, cluster),
        "MutatingAdmissionPolicyBinding" => check_binding("mutatingadmissionpolicies", new, user, cluster),
        _ => None,
    }
}

fn spec_field<'v>(of: &'v Value, field: &str) -> Option<&'v Value> {
    of.path(&["spec", field]).filter(|part| !part.is_null())
}

/// Returns the group and plural of a parameter kind. The plural is None if the kind is not served.
fn group_and_plural(kind: &Kind, cluster: &dyn Cluster) -> (String, Option<String>) {
    (kind.group.to_string(), cluster.resource_of(kind).map(|(resource, _)| resource.plural.to_string()))
}

fn check_policy(new: &Value, old: Option<&Value>, user: &User, cluster: &dyn Cluster) -> Option<FieldError> {
    let wanted = spec_field(new, "paramKind")?;
    if old.and_then(|old| spec_field(old, "paramKind")) == Some(wanted) {
        return None;
    }
    let (group, plural) = group_and_plural(&parse_param_kind(wanted), cluster);
    let plural = plural.as_deref().unwrap_or("*");
    let access = AuthorizationAttributes {
        verb: "get",
        group: &group,
        resource: plural,
        namespace: "*",
        name: "*",
        ..AuthorizationAttributes::default()
    };
    if cluster.authorize(user, &access).allowed {
        return None;
    }
    let (kind, version) = (wanted.str_at(&["kind"]), wanted.str_at(&["apiVersion"]));
    let why = format!(
        "user {} must have \"get\" permission on all objects of the referenced paramKind (kind={kind}, apiVersion={version})",
        format_user(user)
    );
    Some(FieldError::forbidden("spec.paramKind", why))
}

fn check_binding(policies: &str, new: &Value, user: &User, cluster: &dyn Cluster) -> Option<FieldError> {
    let wanted = spec_field(new, "paramRef")?;
    let name = new.str_at(&["spec", "policyName"]);
    let policy = cluster.read(GROUP, policies, "", name);
    let kind = policy.as_deref().and_then(|policy| spec_field(policy, "paramKind"));
    let (group, plural) =
        kind.map_or(("*".to_owned(), None), |kind| group_and_plural(&parse_param_kind(kind), cluster));
    let object = wanted.str_at(&["name"]);
    let verb = if object.is_empty() { "list" } else { "get" };
    let access = AuthorizationAttributes {
        verb,
        group: &group,
        resource: plural.as_deref().unwrap_or("*"),
        namespace: wanted.str_at(&["namespace"]),
        name: object,
        ..AuthorizationAttributes::default()
    };
    if cluster.authorize(user, &access).allowed {
        return None;
    }
    let user = format_user(user);
    let all = format!(
        "to determine minimum required permissions and user {user} does not have \"{verb}\" permission for all groups, versions \
         and resources"
    );
    let why = match (&policy, kind.unwrap_or(&NULL), plural) {
        (None, ..) => format!("unable to get policy {name} {all}"),
        (_, Value::Map(_), None) => {
            let kind = kind.unwrap_or(&NULL);
            format!(
                "unable to resolve paramKind &{{{} {}}} {all}",
                kind.str_at(&["apiVersion"]),
                kind.str_at(&["kind"])
            )
        }
        _ => format!("user {user} does not have \"{verb}\" permission on the object referenced by paramRef"),
    };
    Some(FieldError::forbidden("spec.paramRef", why))
}

/// Formats a user in the way that Go prints its user struct.
fn format_user(user: &User) -> String {
    let extra: Vec<String> = user.extra.iter().map(|(key, values)| format!("{key}:[{}]", values.join(" "))).collect();
    format!("&{{{} {} [{}] map[{}]}}", user.name, user.uid, user.groups.join(" "), extra.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{FakeCluster, json};

    fn anna() -> User {
        User { name: "anna".to_owned(), groups: vec!["system:authenticated".to_owned()], ..User::default() }
    }

    fn said(kind: &str, new: &str, cluster: &FakeCluster) -> Option<String> {
        check_param_access(kind, &json(new), None, &anna(), cluster).map(|error| error.to_string())
    }

    #[test]
    fn a_binding_needs_permission_for_its_parameters() {
        // The cluster of the tests allows `get`, but not `list`.
        let cluster = FakeCluster::with(
            GROUP,
            "validatingadmissionpolicies",
            "",
            "p",
            r#"{"spec":{"paramKind":{"apiVersion":"v1","kind":"ConfigMap"}}}"#,
        );
        let binding = |reference: &str| {
            let spec = format!(r#"{{"spec":{{"policyName":"p","paramRef":{reference}}}}}"#);
            said("ValidatingAdmissionPolicyBinding", &spec, &cluster)
        };
        assert_eq!(binding(r#"{"name":"a"}"#), None);
        let why = "spec.paramRef: Forbidden: user &{anna  [system:authenticated] map[]} does not have \"list\" permission on the \
                   object referenced by paramRef";
        assert_eq!(binding(r#"{"selector":{}}"#).as_deref(), Some(why));
        let missing = r#"{"spec":{"policyName":"q","paramRef":{"selector":{}}}}"#;
        assert!(said("MutatingAdmissionPolicyBinding", missing, &cluster).is_some());
        let why = said("ValidatingAdmissionPolicyBinding", missing, &cluster).expect("it is refused");
        assert!(why.contains("unable to get policy q to determine"), "{why}");
    }

    #[test]
    fn administrators_may_refer_to_anything() {
        let root = User { groups: vec!["system:masters".to_owned()], ..User::default() };
        let binding = json(r#"{"spec":{"policyName":"p","paramRef":{"selector":{}}}}"#);
        assert_eq!(
            check_param_access("ValidatingAdmissionPolicyBinding", &binding, None, &root, &FakeCluster::default()),
            None
        );
    }
}
