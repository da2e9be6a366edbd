//! `altered`: applies rules to a transformed copy of the value. It is allowed only at the root of a group, because the
//! copy becomes the group's root (`$`). Errors use paths in the copy.

use super::{Builder, Frame, Node, Scope};
use crate::error::{CompileError, FieldError};
use crate::prepare::Step;
use serde_json::Value as Json;

#[derive(Debug)]
pub struct TransformedValueRule {
    steps: Vec<Step>,
    then: Vec<Node>,
}

impl TransformedValueRule {
    pub fn build(at: &str, doc: &Json, builder: &mut Builder<'_>) -> Result<Self, CompileError> {
        #[derive(serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Doc {
            steps: Vec<Json>,
            rules: Vec<Json>,
        }
        let doc: Doc = super::parse_node_args(at, doc)?;
        let steps = doc.steps.iter().map(|step| Step::build(at, step, builder.library)).collect::<Result<_, _>>()?;
        Ok(Self { steps, then: builder.build_nodes(at, &doc.rules)? })
    }

    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        let mut value = scope.value.clone();
        self.steps.iter().for_each(|step| step.run(&mut value, scope.old));
        let frame = Frame::new(&value, scope.old, scope.frame.parent);
        Scope { value: &value, frame: &frame, ..*scope }.run(&self.then, errors);
    }
}
