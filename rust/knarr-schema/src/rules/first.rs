//! `first`: applies rules in order until one reports an error. The others would only report the same mistake again.

use super::{Node, Scope};
use crate::error::FieldError;

#[derive(Debug)]
pub struct FirstErrorRule(pub Vec<Node>);

impl FirstErrorRule {
    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        let before = errors.len();
        for node in &self.0 {
            node.run(scope, errors);
            if errors.len() > before {
                return;
            }
        }
    }
}
