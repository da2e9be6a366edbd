//! authentication.k8s.io: SelfSubjectReview (who am I?) and TokenReview (whose token is this?).

use std::sync::Weak;

use knarr_base::{BoxFuture, User};
use knarr_machinery::Status;
use knarr_value::time::Timestamp;
use knarr_value::{Value, value};

use super::{ObjectType, Route, decode_and_admit, reply, shutdown_message, string_list};
use crate::authn::StoredObjects;
use crate::cold::{ColdHandler, ColdReply, ColdRequest};
use crate::gateway::Gateway;

const VERSION: &str = "authentication.k8s.io/v1";

pub const ROUTES: &[Route] =
    &[("/apis/authentication.k8s.io/v1/selfsubjectreviews", VERSION, "SelfSubjectReview", review_self)];
pub const TOKEN_REVIEWS: &str = "/apis/authentication.k8s.io/v1/tokenreviews";
const TOKEN_REVIEW: ObjectType = ObjectType { api_version: VERSION, older: &[], kind: "TokenReview" };

/// Handles TokenReviews. Unlike the other reviews, they may have to wait for the keys of an OIDC provider.
pub struct TokenReviews(pub Weak<Gateway>);

impl ColdHandler for TokenReviews {
    fn call(&self, request: ColdRequest) -> BoxFuture<Result<ColdReply, String>> {
        let gateway = self.0.upgrade();
        Box::pin(async move {
            let gateway = gateway.ok_or_else(shutdown_message)?;
            let mut warnings = Vec::new();
            let reviewed = review_token(&gateway, &request, &mut warnings).await;
            Ok(reply(reviewed, warnings))
        })
    }
}

fn review_self(gateway: &Gateway, request: &ColdRequest, review: &mut Value) -> Result<(), Status> {
    let now = Timestamp { seconds: gateway.now(), nanos: 0 }.rfc3339();
    review.set_path(&["metadata", "creationTimestamp"], now);
    review.set_path(&["status"], value!({ "userInfo": (user_info(&request.user)) }));
    Ok(())
}

async fn review_token(
    gateway: &Gateway,
    request: &ColdRequest,
    warnings: &mut Vec<String>,
) -> Result<(&'static str, Vec<u8>), Status> {
    let mut review = decode_and_admit(gateway, request, TOKEN_REVIEW, warnings).await?;
    let token = review.str_at(&["spec", "token"]);
    if token.is_empty() {
        return Err(Status::bad_request("token is required for TokenReview in authentication"));
    }
    let audiences = string_list(review.path(&["spec", "audiences"]));
    let own = gateway.tokens.review(token, &audiences, gateway.now(), &StoredObjects(&gateway.machinery));
    let reviewed = match own {
        Some(found) => Some(Ok(found)),
        None => gateway.login.review(token, &audiences).await,
    };
    let status = match reviewed {
        Some(Ok((user, audiences))) => value!({
            "authenticated": true,
            "user": (user_info(&user)),
            "audiences": (audiences.iter().map(String::as_str).collect::<Value>())
        }),
        Some(Err(why)) => value!({ "user": {}, "error": (format!("[invalid bearer token, oidc: {why}]")) }),
        None => value!({ "user": {}, "error": "invalid bearer token" }),
    };
    super::access::set_status(&mut review, status);
    TOKEN_REVIEW.encode(gateway, request, &review)
}

/// UserInfo, without empty fields.
fn user_info(user: &User) -> Value {
    let list = |texts: &[String]| texts.iter().map(String::as_str).collect::<Value>();
    let mut info = value!({ "username": (user.name.as_str()) });
    if !user.uid.is_empty() {
        info.set_path(&["uid"], user.uid.as_str());
    }
    if !user.groups.is_empty() {
        info.set_path(&["groups"], list(&user.groups));
    }
    for (key, values) in &user.extra {
        info.set_path(&["extra", key], list(values));
    }
    info
}
