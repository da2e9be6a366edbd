//! Authorization with RBAC and the node authorizer, based on an index of roles and bindings.
//!
//! Knows: rules, roles, bindings, which rules apply to which user, which objects the pods of a node refer to, and
//! Kubernetes' text for a refusal. Does not know: HTTP, tokens, certificates, the store, admission. Callers pass it
//! objects as values ([`Authorizer::apply`], [`Authorizer::invalidate_node`]) and ask for decisions
//! ([`Authorizer::authorize`]). It does no I/O and reads no clock.
//!
//! ```text
//!  roles, bindings --> Index --(once per set of bindings)--> Grants (rules by resource) --+
//!  user --> (cache) the bindings that name the user or one of its groups ----------------+--> allowed?  else the node graph
//! ```
//!
//! A decision costs a hash of the user's name and groups and two or three look-ups. When a role or binding changes, the
//! index is compiled again. Start reading at [`Authorizer`].

mod attributes;
mod authorizer;
mod compiled;
mod coverage;
mod index;
mod node;
mod rule;

pub use attributes::{Attributes, Target, forbidden_message};
pub use authorizer::{Authorizer, Decision, EscalationError, MASTERS};
pub use index::{RbacKind, RoleRef};
pub use node::{Objects, node_of};
pub use rule::Rule;
