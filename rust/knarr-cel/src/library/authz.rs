//! The functions of `authorizer`. `check()` asks for a decision; the others build the request or read the decision.
//!
//! Source: apiserver `pkg/cel/library/authz.go`.

use crate::library::authz_values::{Access, Authority};
use crate::runtime::val::{Library, Result, Val, fault, no_overload};
use knarr_value::formats;

fn of<'v>(value: &'v Val<'_>) -> Result<&'v Authority> {
    let Val::Library(library) = value else { return no_overload() };
    match &**library {
        Library::Authority(Authority::Missing(name)) => fault(format!("no such attribute(s): {name}")),
        Library::Authority(authority) => Ok(authority),
        _ => no_overload(),
    }
}

/// Returns the attributes and the verb of a `check()` call.
pub fn question<'v>(target: &'v Val<'_>, verb: &'v Val<'_>) -> Result<(&'v Access, &'v str)> {
    match (of(target)?, verb) {
        (Authority::Path(access) | Authority::Resource(access), Val::Str(verb)) => Ok((access, verb)),
        _ => no_overload(),
    }
}

pub fn call<'a>(function: &str, args: &[Val<'a>]) -> Result<Val<'a>> {
    let Some((target, args)) = args.split_first() else { return no_overload() };
    let made = match (function, of(target)?, args) {
        ("allowed", Authority::Decision(decision), []) => return Ok(Val::Bool(decision.allowed)),
        ("reason", Authority::Decision(decision), []) => return Ok(Val::text(decision.reason.as_str())),
        // knarr's authorizer always has an answer.
        ("errored", Authority::Decision(_), []) => return Ok(Val::Bool(false)),
        ("error", Authority::Decision(_), []) => return Ok(Val::text("")),
        ("serviceAccount", Authority::Authorizer(_), [Val::Str(namespace), Val::Str(name)]) => {
            if !formats::dns1123_subdomain(name).is_empty() {
                return fault("Invalid service account name");
            }
            if !formats::dns1123_label(namespace).is_empty() {
                return fault("Invalid service account namespace");
            }
            let account = Some((namespace.to_string(), name.to_string()));
            Authority::Authorizer(Access { account, ..Access::default() })
        }
        (_, authority, [Val::Str(text)]) => with(function, authority, text)?,
        _ => return no_overload(),
    };
    Ok(Val::library(Library::Authority(made)))
}

/// Adds one attribute to the authorization check.
fn with(function: &str, authority: &Authority, text: &str) -> Result<Authority> {
    let given = text.to_owned();
    let empty = text.trim().is_empty();
    Ok(match (function, authority) {
        ("path", Authority::Authorizer(_)) if empty => return fault("path must not be empty"),
        ("path", Authority::Authorizer(access)) => Authority::Path(Access { path: given, ..access.clone() }),
        ("group", Authority::Authorizer(access)) => Authority::Group(Access { group: given, ..access.clone() }),
        ("resource", Authority::Group(_)) if empty => return fault("resource must not be empty"),
        ("resource", Authority::Group(access)) => Authority::Resource(Access { resource: given, ..access.clone() }),
        (_, Authority::Resource(access)) => {
            let mut access = access.clone();
            *match function {
                "subresource" => &mut access.subresource,
                "namespace" => &mut access.namespace,
                "name" => &mut access.name,
                "fieldSelector" => &mut access.field_selector,
                "labelSelector" => &mut access.label_selector,
                _ => return no_overload(),
            } = given;
            Authority::Resource(access)
        }
        _ => return no_overload(),
    })
}
