//! Label and field selectors: parsing, with apimachinery's error texts, and matching.
//!
//! There are two forms of a label selector: the text in `?labelSelector=` ([`LabelSelector::parse`]) and the object in
//! specs ([`LabelSelector::from_value`]). Semantics: apimachinery, `pkg/labels`, `pkg/fields`,
//! `metav1.LabelSelectorAsSelector`.

mod field;
mod label;
mod parse;

pub use field::{FieldOp, FieldSelector, FieldTerm, escape_value};
pub use label::{LabelSelector, Labels, Operator, Requirement};

#[cfg(test)]
mod tests;
