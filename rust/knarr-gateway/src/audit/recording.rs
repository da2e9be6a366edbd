//! Records the gateway's responses in the audit log. Also records the scheduler's bindings, which bypass the handlers.

use std::sync::Arc;

use http::header::CONTENT_TYPE;
use knarr_authz::{Attributes, Target};
use knarr_base::limits::INLINE_BYTES_MAX;
use knarr_base::{BoxFuture, Term, User};
use knarr_machinery::{RequestBody, Status};
use knarr_value::Value;

use crate::audit::policy::Policy;
use crate::audit::queue::Queue;
use crate::audit::{Auditor, Trail, with_trail};
use crate::conn::connections::StreamGuard;
use crate::gateway::Gateway;
use crate::wire::reply::Reply;

impl Gateway {
    /// Audits all requests from now on. Returns None if auditing was already started.
    pub fn start_audit(&self, policy: Policy, queues: Vec<Arc<Queue>>) -> Option<Arc<Auditor>> {
        let audit = Arc::new(Auditor {
            policy,
            queues,
            authorizer: self.authorizer.clone(),
            types: self.machinery.types().clone(),
            clock: self.clock.clone(),
            ids: Default::default(),
            hasher: Default::default(),
        });
        self.audit.set(audit.clone()).ok()?;
        let shown = audit.clone();
        self.metrics.add_source(Box::new(move |out| shown.write_metrics(out)));
        Some(audit)
    }

    /// Records the response in the trail. A streamed request is complete only when its stream ends.
    pub(crate) async fn audit_response(&self, trail: Arc<Trail>, user: &str, response: &mut Reply) {
        let code = response.status().as_u16();
        let content_type = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or("");
        let large = response.body().with_chunks(|chunks| {
            if trail.logs_response_body() && chunks.iter().map(|chunk| chunk.len()).sum::<usize>() > INLINE_BYTES_MAX {
                return Some(chunks.to_vec());
            }
            trail.record_response(code, content_type, chunks);
            None
        });
        if let Some(chunks) = large {
            let (trail, content_type) = (trail.clone(), content_type.to_owned());
            Box::pin(self.offload.run(user, async move { trail.record_response(code, &content_type, &chunks) })).await;
        }
        response.body_mut().attach_guard(StreamGuard { trail: Some(trail), ..StreamGuard::default() });
    }

    /// Binds pods as `user`, without an authorization check. The user must be allowed to bind pods in every namespace.
    /// Each binding is audited as a separate request.
    pub fn bind_pods(&self, term: Term, user: &Arc<User>, bindings: Vec<Value>) -> BoxFuture<Vec<Result<(), Status>>> {
        let bind = |bindings| self.machinery.create_subresources(term, ("", "pods"), "binding", user, bindings);
        let Some(audit) = self.audit.get() else { return bind(bindings) };
        let audited = |binding: Value| {
            let target = Target::Resource {
                group: "",
                resource: "pods",
                subresource: "binding",
                namespace: binding.str_at(&["metadata", "namespace"]),
                name: binding.str_at(&["metadata", "name"]),
                node_name: None,
            };
            let trail = audit.begin_internal(user, &Attributes { verb: "create", target }, "v1", true);
            if let Some(trail) = &trail {
                trail.record_request(RequestBody::Object { api_version: "v1", kind: "Binding", object: &binding });
            }
            let bound = with_trail(trail.clone(), bind(vec![binding]));
            async move {
                let result = bound.await.pop().unwrap_or_else(|| Err(Status::internal("a binding has no result")));
                if let Some(trail) = trail {
                    trail.record_status(result.as_ref().err().unwrap_or(&Status::created()));
                }
                result
            }
        };
        Box::pin(futures_util::future::join_all(bindings.into_iter().map(audited).collect::<Vec<_>>()))
    }
}
