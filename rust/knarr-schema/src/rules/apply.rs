//! `apply`: applies the rules of a group to this value, which the group sees as its root (`$`).

use super::{Builder, Frame, GroupId, Scope};
use crate::error::{CompileError, FieldError};
use serde_json::Value as Json;

#[derive(Debug)]
pub struct Apply(GroupId);

impl Apply {
    pub fn build(at: &str, doc: &Json, builder: &mut Builder<'_>) -> Result<Self, CompileError> {
        #[derive(serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Doc {
            group: String,
        }
        let doc: Doc = super::parse_node_args(at, doc)?;
        builder.group_id(&doc.group).map(Self)
    }

    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        let frame = Frame::new(scope.value, scope.old, Some(scope.frame));
        let inner = Scope { frame: &frame, ..*scope };
        scope.groups.apply(self.0, &inner, errors);
    }
}
