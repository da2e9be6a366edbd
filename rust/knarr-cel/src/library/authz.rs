//! The functions of `authorizer`. `check()` asks for a decision; the others build the request or read the decision.
//!
//! Source: apiserver `pkg/cel/library/authz.go`.

use crate::library::authz_values::{AccessAttributes, AuthzValue};
use crate::runtime::val::{LibraryValue, Result, Val, eval_error, no_overload_error};
use knarr_value::formats;

fn as_authz_value<'v>(value: &'v Val<'_>) -> Result<&'v AuthzValue> {
    let Val::Library(library) = value else { return no_overload_error() };
    match &**library {
        LibraryValue::Authz(AuthzValue::Missing(name)) => eval_error(format!("no such attribute(s): {name}")),
        LibraryValue::Authz(receiver) => Ok(receiver),
        _ => no_overload_error(),
    }
}

/// Returns the attributes and the verb of a `check()` call.
pub fn unpack_check_call<'v>(target: &'v Val<'_>, verb: &'v Val<'_>) -> Result<(&'v AccessAttributes, &'v str)> {
    match (as_authz_value(target)?, verb) {
        (AuthzValue::Path(access) | AuthzValue::Resource(access), Val::Str(verb)) => Ok((access, verb)),
        _ => no_overload_error(),
    }
}

pub fn call<'a>(function: &str, args: &[Val<'a>]) -> Result<Val<'a>> {
    let Some((target, args)) = args.split_first() else { return no_overload_error() };
    let result = match (function, as_authz_value(target)?, args) {
        ("allowed", AuthzValue::Decision(decision), []) => return Ok(Val::Bool(decision.allowed)),
        ("reason", AuthzValue::Decision(decision), []) => return Ok(Val::text(decision.reason.as_str())),
        // knarr's authorizer cannot fail, so a decision never has an error.
        ("errored", AuthzValue::Decision(_), []) => return Ok(Val::Bool(false)),
        ("error", AuthzValue::Decision(_), []) => return Ok(Val::text("")),
        ("serviceAccount", AuthzValue::Authorizer(_), [Val::Str(namespace), Val::Str(name)]) => {
            if !formats::validate_dns1123_subdomain(name).is_empty() {
                return eval_error("Invalid service account name");
            }
            if !formats::validate_dns1123_label(namespace).is_empty() {
                return eval_error("Invalid service account namespace");
            }
            let account = Some((namespace.to_string(), name.to_string()));
            AuthzValue::Authorizer(AccessAttributes { account, ..AccessAttributes::default() })
        }
        (_, receiver, [Val::Str(text)]) => add_attribute(function, receiver, text)?,
        _ => return no_overload_error(),
    };
    Ok(Val::library(LibraryValue::Authz(result)))
}

/// Adds one attribute to the authorization check.
fn add_attribute(function: &str, receiver: &AuthzValue, text: &str) -> Result<AuthzValue> {
    let given = text.to_owned();
    let empty = text.trim().is_empty();
    Ok(match (function, receiver) {
        ("path", AuthzValue::Authorizer(_)) if empty => return eval_error("path must not be empty"),
        ("path", AuthzValue::Authorizer(access)) => {
            AuthzValue::Path(AccessAttributes { path: given, ..access.clone() })
        }
        ("group", AuthzValue::Authorizer(access)) => {
            AuthzValue::Group(AccessAttributes { group: given, ..access.clone() })
        }
        ("resource", AuthzValue::Group(_)) if empty => return eval_error("resource must not be empty"),
        ("resource", AuthzValue::Group(access)) => {
            AuthzValue::Resource(AccessAttributes { resource: given, ..access.clone() })
        }
        (_, AuthzValue::Resource(access)) => {
            let mut access = access.clone();
            *match function {
                "subresource" => &mut access.subresource,
                "namespace" => &mut access.namespace,
                "name" => &mut access.name,
                "fieldSelector" => &mut access.field_selector,
                "labelSelector" => &mut access.label_selector,
                _ => return no_overload_error(),
            } = given;
            AuthzValue::Resource(access)
        }
        _ => return no_overload_error(),
    })
}
