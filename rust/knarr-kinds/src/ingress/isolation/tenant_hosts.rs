//! The plugin TenantHosts. It restricts the certificate in a Secret only if a route uses that Secret. Either object may
//! be written first, so the plugin checks writes of both Secrets and routes.

use knarr_schema::admission::{AdmissionRequest, Denial, ObjectQuery, Pass, Plugin, Reads, find_object, find_objects};
use knarr_value::Value;

use super::certificates::{CERTIFICATE_KEY, PRIVATE_KEY, check_secret};
use super::granted_hosts::GrantedHosts;
use super::route_rules::{self, GATEWAYS, LISTENER_SETS, REFERENCE_GRANTS, served_secrets, traefik_annotations};
use super::{GATEWAY_API, INGRESSES, NETWORKING, taken_hosts, writes_object};

const SECRETS: &str = "secrets";
/// The resources that can refer to Secrets with serving certificates.
const SECRET_USERS: [(&str, &str); 4] =
    [(NETWORKING, INGRESSES), (GATEWAY_API, GATEWAYS), (GATEWAY_API, LISTENER_SETS), (GATEWAY_API, REFERENCE_GRANTS)];
/// The most Secrets that one object may use. A write of the object reads each of them.
const SECRETS_MAX: usize = 100;

pub struct TenantHosts;

/// Whether the write changes anything that this plugin checks. Other writes pass, so that finalizers can still be
/// removed from an object that predates the annotation.
fn is_relevant_change(request: &AdmissionRequest<'_>, object: &Value) -> bool {
    let old = request.old.unwrap_or(&knarr_schema::rules::NULL);
    if request.resource == SECRETS {
        return [CERTIFICATE_KEY, PRIVATE_KEY]
            .iter()
            .any(|key| old.path(&["data", key]) != object.path(&["data", key]));
    }
    let class = |object| crate::annotation(object, "kubernetes.io/ingress.class");
    old.get("spec") != object.get("spec")
        || class(old) != class(object)
        || !traefik_annotations(old).eq(traefik_annotations(object))
}

/// The namespace's host names, if it has the annotation and the write must be checked.
fn hosts_to_enforce(request: &AdmissionRequest<'_>, object: &Value, reads: Reads<'_>) -> Option<GrantedHosts> {
    let hosts = GrantedHosts::of(find_object(reads, "namespaces", request.namespace)?)?;
    (writes_object(request) && is_relevant_change(request, object)).then_some(hosts)
}

fn check_route(
    request: &AdmissionRequest<'_>,
    route: &Value,
    hosts: &GrantedHosts,
    reads: Reads<'_>,
) -> Result<(), String> {
    route_rules::check(request.resource, request.namespace, route, hosts)?;
    if served_secrets(request.resource, request.namespace, route).len() > SECRETS_MAX {
        return Err(format!("an object may use at most {SECRETS_MAX} Secrets in this namespace"));
    }
    find_objects(reads, SECRETS).try_for_each(|secret| check_secret(secret, hosts))
}

fn check_secret_if_used(namespace: &str, secret: &Value, hosts: &GrantedHosts, reads: Reads<'_>) -> Result<(), String> {
    let Err(problem) = check_secret(secret, hosts) else { return Ok(()) };
    let name = secret.str_at(&["metadata", "name"]);
    for (_, resource) in SECRET_USERS {
        let mut users = find_objects(reads, resource);
        if let Some(user) = users.find(|user| served_secrets(resource, namespace, user).contains(name)) {
            return Err(format!("{resource}/{} uses it, and {problem}", user.str_at(&["metadata", "name"])));
        }
    }
    Ok(())
}

/// Chooses the admission pass in which to check whether another namespace already routes a host name. An administrator
/// may share such a name between namespaces, and so gets a warning instead of a refusal.
fn pass_for_taken_hosts(request: &AdmissionRequest<'_>) -> Pass {
    if request.user.groups.iter().any(|group| group == "system:masters") { Pass::Warn } else { Pass::Validate }
}

fn taken_host(pass: Pass, request: &AdmissionRequest<'_>, object: &Value, reads: Reads<'_>) -> Option<String> {
    if pass == pass_for_taken_hosts(request) { taken_hosts::conflict(request, object, reads) } else { None }
}

impl Plugin for TenantHosts {
    fn reads(&self, pass: Pass, request: &AdmissionRequest<'_>, object: &Value, reads: &mut Vec<ObjectQuery>) {
        if matches!(pass, Pass::Validate | Pass::Warn) && writes_object(request) && is_relevant_change(request, object)
        {
            reads.push(ObjectQuery::new("", "namespaces", "", request.namespace));
        }
    }

    fn dependent_reads(
        &self,
        pass: Pass,
        request: &AdmissionRequest<'_>,
        object: &Value,
        found: Reads<'_>,
        reads: &mut Vec<ObjectQuery>,
    ) {
        if pass == pass_for_taken_hosts(request) {
            taken_hosts::add_reads(request, object, found, reads);
        }
        let Some(hosts) = hosts_to_enforce(request, object, found).filter(|_| pass == Pass::Validate) else { return };
        let namespace = request.namespace;
        if request.resource != SECRETS {
            let names = served_secrets(request.resource, namespace, object).into_iter().take(SECRETS_MAX);
            reads.extend(names.map(|name| ObjectQuery::new("", SECRETS, namespace, name)));
        } else if check_secret(object, &hosts).is_err() {
            reads.extend(SECRET_USERS.map(|(group, resource)| ObjectQuery::new(group, resource, namespace, "")));
        }
    }

    fn validate(&self, request: &AdmissionRequest<'_>, object: &Value, reads: Reads<'_>) -> Result<(), Denial> {
        let verdict = match hosts_to_enforce(request, object, reads) {
            None => Ok(()),
            Some(hosts) if request.resource == SECRETS => {
                check_secret_if_used(request.namespace, object, &hosts, reads)
            }
            Some(hosts) => check_route(request, object, &hosts, reads),
        };
        verdict.map_err(|why| request.forbidden(object, why))?;
        let Some(why) = taken_host(Pass::Validate, request, object, reads) else { return Ok(()) };
        let cure = "use another name, or ask an administrator to apply this object";
        Err(request.forbidden(object, format_args!("{why}; {cure}")))
    }

    fn warnings(&self, request: &AdmissionRequest<'_>, object: &Value, reads: Reads<'_>) -> Vec<String> {
        let why = taken_host(Pass::Warn, request, object, reads);
        why.map(|why| format!("{why}, so the two can take each other's requests")).into_iter().collect()
    }
}
