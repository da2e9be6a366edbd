//! Impersonation with `Impersonate-User`, `-Group`, `-Uid` and `-Extra-*`: acting as another user, if RBAC allows it.
//! Source: apiserver `pkg/endpoints/filters/impersonation.go`.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::HeaderMap;
use knarr_authz::{Attributes, Authorizer, Decision, Target, forbidden_message};
use knarr_base::User;
use knarr_machinery::{Resource, Status};
use knarr_value::formats::{validate_dns1123_label, validate_dns1123_subdomain};

const ANONYMOUS: &str = "system:anonymous";
const AUTHENTICATED: &str = "system:authenticated";
const UNAUTHENTICATED: &str = "system:unauthenticated";
const SERVICE_ACCOUNT: &str = "system:serviceaccount:";
const EXTRA: &str = "impersonate-extra-";

/// The impersonated user, or `user` itself if no header requests impersonation. Errors: 403; 400 for a header that is
/// not UTF-8; 500 for headers without a user.
pub fn impersonate(user: Arc<User>, headers: &HeaderMap, authorizer: &Authorizer) -> Result<Arc<User>, Status> {
    let mut acting = requested_user(headers)?;
    let User { name, uid, groups, extra } = &acting;
    if name.is_empty() {
        if groups.is_empty() && uid.is_empty() && extra.is_empty() {
            return Ok(user);
        }
        return Err(Status::internal("requested impersonation without impersonating a user"));
    }
    let check = |group: &str, resource: &str, subresource: &str, namespace: &str, name: &str| {
        let target = Target::Resource { group, resource, subresource, namespace, name, node_name: None };
        let attributes = Attributes { verb: "impersonate", target };
        match authorizer.authorize(&user, &attributes) {
            Decision::Allowed => Ok(()),
            Decision::Denied(_) => Err(Status::forbidden(
                Resource { group, plural: resource },
                name,
                forbidden_message(&user, &attributes),
            )),
        }
    };
    let account = parse_service_account(name);
    match account {
        Some((namespace, account)) => check("", "serviceaccounts", "", namespace, account)?,
        None => check("", "users", "", "", name)?,
    }
    for group in groups {
        check("", "groups", "", "", group)?;
    }
    for (key, values) in extra {
        for value in values {
            check("authentication.k8s.io", "userextras", key, "", value)?;
        }
    }
    if !uid.is_empty() {
        check("authentication.k8s.io", "uids", "", "", uid)?;
    }
    if let Some((namespace, _)) = account.filter(|_| groups.is_empty()) {
        acting.groups = vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")];
    }
    let implied = if acting.name == ANONYMOUS { UNAUTHENTICATED } else { AUTHENTICATED };
    if !acting.groups.iter().any(|group| group == implied || group == UNAUTHENTICATED) {
        acting.groups.push(implied.to_owned());
    }
    Ok(Arc::new(acting))
}

/// Parses the impersonation headers. An invalid value is an error: skipping it would keep the sender's permissions.
fn requested_user(headers: &HeaderMap) -> Result<User, Status> {
    let texts = |name: &str| -> Result<Vec<String>, Status> {
        let texts = headers.get_all(name).iter().map(|value| String::from_utf8(value.as_bytes().to_vec()));
        texts.collect::<Result<_, _>>().map_err(|_| Status::bad_request(format!("the header {name} is not UTF-8")))
    };
    let mut extra: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for header in headers.keys() {
        if let Some(key) = header.as_str().strip_prefix(EXTRA) {
            extra.entry(crate::query::decode(key).into_owned()).or_default().extend(texts(header.as_str())?);
        }
    }
    Ok(User {
        name: texts("impersonate-user")?.into_iter().next().unwrap_or_default(),
        uid: texts("impersonate-uid")?.into_iter().next().unwrap_or_default(),
        groups: texts("impersonate-group")?,
        extra: extra.into_iter().collect(),
    })
}

/// Splits a ServiceAccount's user name into namespace and name. Returns None for other users.
fn parse_service_account(user_name: &str) -> Option<(&str, &str)> {
    let (namespace, name) = user_name.strip_prefix(SERVICE_ACCOUNT)?.split_once(':')?;
    (validate_dns1123_label(namespace).is_empty() && validate_dns1123_subdomain(name).is_empty())
        .then_some((namespace, name))
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, HeaderValue};
    use knarr_authz::MASTERS;

    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let mut map = HeaderMap::new();
        for (key, value) in pairs {
            map.append(HeaderName::from_static(key), HeaderValue::from_static(value));
        }
        map
    }

    #[test]
    fn only_who_may_becomes_another() {
        let authorizer = Authorizer::new(Box::new(()));
        let root = Arc::new(User { groups: vec![MASTERS.to_owned()], name: "root".to_owned(), ..User::default() });
        let bob = Arc::new(User { name: "bob".to_owned(), ..User::default() });
        let asked = headers(&[("impersonate-user", "eve"), ("impersonate-group", "a"), ("impersonate-group", "b")]);
        let acting = impersonate(root.clone(), &asked, &authorizer).expect("masters may");
        assert_eq!((acting.name.as_str(), acting.groups.join(",")), ("eve", "a,b,system:authenticated".to_owned()));
        let refused = impersonate(bob.clone(), &asked, &authorizer).expect_err("bob may not");
        assert_eq!(
            refused.message,
            "users \"eve\" is forbidden: User \"bob\" cannot impersonate resource \"users\" in API group \"\" at the cluster scope"
        );
        assert_eq!(impersonate(bob.clone(), &headers(&[]), &authorizer).expect("himself").name, "bob");
        let account = headers(&[("impersonate-user", "system:serviceaccount:ns:sa")]);
        let acting = impersonate(root, &account, &authorizer).expect("masters may");
        assert_eq!(acting.groups[1], "system:serviceaccounts:ns");
        assert_eq!(
            impersonate(bob, &headers(&[("impersonate-group", "x")]), &authorizer).expect_err("no user").code,
            500
        );
    }
}
