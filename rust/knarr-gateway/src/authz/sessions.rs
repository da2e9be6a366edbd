//! An additional authorization check for exec, attach and port-forward.

use knarr_authz::{Attributes, Target};
use knarr_base::User;
use knarr_machinery::Status;

use crate::audit::{self, Verdict};
use crate::gateway::Gateway;
use crate::request_info::RequestInfo;

impl Gateway {
    /// Requires the verb `create` (403 otherwise): a WebSocket begins with GET, but `get` must not open a shell.
    /// Source: kubernetes `pkg/registry/core/pod/rest/authorize.go`.
    pub(crate) async fn authorize_session(&self, user: &User, info: &RequestInfo<'_>) -> Result<(), Status> {
        let attributes = Attributes { verb: "create", ..info.attributes() };
        if !matches!(attributes.target, Target::Resource { subresource: "exec" | "attach" | "portforward", .. }) {
            return Ok(());
        }
        self.recheck_if_stale(|| self.authorize(user, &attributes)).await.inspect_err(|_| {
            audit::with_current(|trail| trail.record_authorization(user, &attributes, Verdict::Forbid));
        })
    }
}
