//! The types of expressions, their names, and unification.

use crate::schema::{Decl, DeclKind};
use knarr_value::Str;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub enum Type {
    /// The type of an invalid expression. It suppresses follow-up errors.
    Error,
    Dyn,
    Null,
    Bool,
    Int,
    Uint,
    Double,
    Str,
    Bytes,
    Duration,
    Timestamp,
    List(Arc<Type>),
    Map(Arc<(Type, Type)>),
    /// An object with declared fields.
    Object(Str, Arc<Decl>),
    /// An object whose fields are declared without a schema. Its values are dynamic.
    Struct(Arc<Struct>),
    /// The type of a literal in a mutation: `JSONPatch`, `Object`, or a part such as `Object.spec`.
    Message(Str),
    /// Types of libraries: `net.IP`, `kubernetes.Quantity`.
    Library(&'static str),
    Optional(Arc<Type>),
    /// The type of types.
    Type(Option<Arc<Type>>),
    /// A type parameter: a letter in a signature, or a numbered one that the checker creates.
    Param(Param),
}

#[derive(Clone, Debug)]
pub struct Struct {
    pub name: &'static str,
    pub fields: Vec<(Str, Type)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Param {
    Letter(char),
    Number(u32),
}

impl Type {
    pub fn list(element: Type) -> Self {
        Type::List(Arc::new(element))
    }

    pub fn map(key: Type, value: Type) -> Self {
        Type::Map(Arc::new((key, value)))
    }

    pub fn optional(value: Type) -> Self {
        Type::Optional(Arc::new(value))
    }

    pub fn is_dyn_or_error(&self) -> bool {
        matches!(self, Type::Dyn | Type::Error)
    }

    /// Whether the type is fully known at compile time.
    pub fn is_static(&self) -> bool {
        !self.is_dyn_or_error() && self.type_arguments().into_iter().flatten().all(Type::is_static)
    }

    /// The name as `type(x)` yields it, without parameters.
    pub fn name(&self) -> &str {
        match self {
            Type::Error => "error",
            Type::Dyn => "dyn",
            Type::Null => "null_type",
            Type::Bool => "bool",
            Type::Int => "int",
            Type::Uint => "uint",
            Type::Double => "double",
            Type::Str => "string",
            Type::Bytes => "bytes",
            Type::Duration => "google.protobuf.Duration",
            Type::Timestamp => "google.protobuf.Timestamp",
            Type::List(_) => "list",
            Type::Map(_) => "map",
            Type::Object(name, _) | Type::Message(name) => name,
            Type::Struct(fields) => fields.name,
            Type::Library(name) => name,
            Type::Optional(_) => "optional_type",
            Type::Type(_) => "type",
            Type::Param(_) => "param",
        }
    }

    /// The name with its parameters: `map(string, google.protobuf.Timestamp)`.
    pub fn full_name(&self) -> String {
        match self.type_arguments() {
            [Some(a), Some(b)] => format!("{}({}, {})", self.name(), a.full_name(), b.full_name()),
            [Some(a), None] => format!("{}({})", self.name(), a.full_name()),
            _ => self.name().to_owned(),
        }
    }

    /// The type arguments, such as the key and value types of a map.
    fn type_arguments(&self) -> [Option<&Type>; 2] {
        match self {
            Type::List(t) | Type::Optional(t) | Type::Type(Some(t)) => [Some(t), None],
            Type::Map(pair) => [Some(&pair.0), Some(&pair.1)],
            _ => [None, None],
        }
    }

    /// Whether two types are equal, optionally ignoring type parameters.
    pub fn equals(&self, other: &Type, ignore_params: bool) -> bool {
        let same = match (self, other) {
            (Type::Param(a), Type::Param(b)) => ignore_params || a == b,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other) && self.name() == other.name(),
        };
        same && self.type_arguments().iter().zip(other.type_arguments()).all(|parts| match parts {
            (Some(a), Some(b)) => a.equals(b, ignore_params),
            (None, None) => true,
            _ => false,
        })
    }
}

/// Formats the type for errors: `map(string, int)`.
impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Type::Error => f.write_str("!error!"),
            Type::Null => f.write_str("null"),
            Type::Duration => f.write_str("duration"),
            Type::Timestamp => f.write_str("timestamp"),
            Type::Param(Param::Letter(letter)) => write!(f, "{letter}"),
            Type::Param(Param::Number(n)) => write!(f, "_var{n}"),
            other => match other.type_arguments() {
                [Some(a), Some(b)] => write!(f, "{}({a}, {b})", other.name()),
                [Some(a), None] => write!(f, "{}({a})", other.name()),
                _ => f.write_str(other.name()),
            },
        }
    }
}

/// Limits on the number of visited type nodes, per unification and in total. The limits are needed because each
/// `.map(x, {x: x})` doubles the size of a type.
const STEPS_MAX: usize = 1_000;
const ALL_STEPS_MAX: usize = 2_000_000;

/// The types that have been inferred for type parameters.
#[derive(Debug, Default)]
pub struct Substitution {
    types: BTreeMap<Param, Type>,
    /// The undo log of the current unification.
    undo_log: Vec<(Param, Option<Type>)>,
    /// The number of type nodes that the current unification or substitution has visited.
    steps: Cell<usize>,
    total_steps: Cell<usize>,
}

impl Substitution {
    fn find(&self, param: Param) -> Option<&Type> {
        self.types.get(&param)
    }

    pub fn set(&mut self, param: Param, known: Type) {
        self.undo_log.push((param, self.types.insert(param, known)));
    }

    /// Whether a type was too large. Results are meaningless from then on.
    pub fn is_exhausted(&self) -> bool {
        self.steps.get() > STEPS_MAX || self.total_steps.get() > ALL_STEPS_MAX
    }

    fn reset_steps(&self) {
        if !self.is_exhausted() {
            self.steps.set(0);
        }
    }

    /// Counts the visit of a composite type. Returns false once a limit is exceeded.
    fn count_step(&self, t: &Type) -> bool {
        if matches!(t, Type::Param(_)) || t.type_arguments()[0].is_some() {
            self.steps.update(|n| n + 1);
            self.total_steps.update(|n| n + 1);
        }
        !self.is_exhausted()
    }

    /// Replaces type parameters with their inferred types. With `all`, unresolved ones become dyn.
    pub fn resolve(&self, t: &Type, all: bool) -> Type {
        self.reset_steps();
        self.resolve_nested(t, all)
    }

    fn resolve_nested(&self, t: &Type, all: bool) -> Type {
        match t {
            _ if !self.count_step(t) => Type::Error,
            Type::Param(param) => match self.find(*param) {
                Some(known) => self.resolve_nested(known, all),
                None if all => Type::Dyn,
                None => t.clone(),
            },
            Type::List(e) => Type::list(self.resolve_nested(e, all)),
            Type::Optional(e) => Type::optional(self.resolve_nested(e, all)),
            Type::Map(pair) => Type::map(self.resolve_nested(&pair.0, all), self.resolve_nested(&pair.1, all)),
            Type::Type(Some(e)) => Type::Type(Some(Arc::new(self.resolve_nested(e, all)))),
            _ => t.clone(),
        }
    }

    /// Unifies all pairs. If that fails, no inferred type is kept.
    pub fn unify(&mut self, pairs: &[(&Type, &Type)]) -> bool {
        self.reset_steps();
        self.undo_log.clear();
        let agreed = pairs.iter().all(|(a, b)| self.unify_pair(a, b));
        while !agreed && let Some((param, before)) = self.undo_log.pop() {
            match before {
                Some(before) => self.types.insert(param, before),
                None => self.types.remove(&param),
            };
        }
        agreed
    }

    fn unify_pair(&mut self, a: &Type, b: &Type) -> bool {
        if !self.count_step(a) {
            return false;
        }
        if let Type::Param(param) = b {
            match self.bind_param(a, *param) {
                Some(valid) => return valid,
                // Binding `b` to `a` would make a recursive type. If `a` is a parameter too, try the reverse.
                None if !matches!(a, Type::Param(_)) => return false,
                None => {}
            }
        }
        if let Type::Param(param) = a {
            return self.bind_param(b, *param).unwrap_or(false);
        }
        match (a, b) {
            _ if a.is_dyn_or_error() || b.is_dyn_or_error() => true,
            (Type::Null, other) | (other, Type::Null) => matches!(
                other,
                Type::Null
                    | Type::Optional(_)
                    | Type::Library(_)
                    | Type::Object(..)
                    | Type::Struct(_)
                    | Type::Message(_)
                    | Type::Duration
                    | Type::Timestamp
            ),
            (Type::Type(_), Type::Type(_)) => true,
            (Type::List(a), Type::List(b)) | (Type::Optional(a), Type::Optional(b)) => self.unify_pair(a, b),
            (Type::Map(a), Type::Map(b)) => self.unify_pair(&a.0, &b.0) && self.unify_pair(&a.1, &b.1),
            _ => a.equals(b, false),
        }
    }

    /// Binds the parameter to the type if they are compatible. Returns None if the type would be recursive.
    fn bind_param(&mut self, t: &Type, param: Param) -> Option<bool> {
        if matches!(t, Type::Param(p) if *p == param) {
            return Some(true);
        }
        if let Some(known) = self.find(param).cloned() {
            if t.equals(&known, false) {
                return Some(true);
            }
            if !self.unify_pair(t, &known) {
                return Some(false);
            }
            let general = most_general(t, &known).clone();
            if !self.contains_param(&general, param) {
                self.set(param, general);
            }
            return Some(true);
        }
        if self.contains_param(t, param) {
            return None;
        }
        self.set(param, t.clone());
        Some(true)
    }

    fn contains_param(&self, t: &Type, param: Param) -> bool {
        match t {
            _ if !self.count_step(t) => true,
            Type::Param(p) => *p == param || self.find(*p).is_some_and(|known| self.contains_param(known, param)),
            _ => t.type_arguments().into_iter().flatten().any(|part| self.contains_param(part, param)),
        }
    }
}

/// The less specific of two compatible types.
pub fn most_general<'a>(a: &'a Type, b: &'a Type) -> &'a Type {
    if is_at_least_as_general(a, b) { a } else { b }
}

fn is_at_least_as_general(a: &Type, b: &Type) -> bool {
    match (a, b) {
        (Type::Dyn | Type::Param(_), _) => true,
        (_, Type::Dyn | Type::Param(_)) => false,
        (Type::List(a), Type::List(b)) | (Type::Optional(a), Type::Optional(b)) => is_at_least_as_general(a, b),
        (Type::Map(a), Type::Map(b)) => is_at_least_as_general(&a.0, &b.0) && is_at_least_as_general(&a.1, &b.1),
        (Type::Type(_), Type::Type(_)) => true,
        _ => a.equals(b, false),
    }
}

impl Decl {
    /// The CEL type of this declaration. An object type is called `name`; nested ones are named by their paths.
    pub fn to_cel_type(self: &Arc<Self>, name: &str) -> Type {
        match &self.kind {
            DeclKind::Unknown | DeclKind::Dynamic | DeclKind::IntOrString => Type::Dyn,
            DeclKind::Bool => Type::Bool,
            DeclKind::Int => Type::Int,
            DeclKind::Double => Type::Double,
            DeclKind::Str => Type::Str,
            DeclKind::Bytes => Type::Bytes,
            DeclKind::Duration => Type::Duration,
            DeclKind::Date | DeclKind::DateTime => Type::Timestamp,
            DeclKind::List(items, _) => Type::list(items.to_cel_type(&format!("{name}.@idx"))),
            DeclKind::Map(values) => Type::map(Type::Str, values.to_cel_type(&format!("{name}.@elem"))),
            DeclKind::Object(_) => Type::Object(name.into(), self.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Type = Type::Param(Param::Letter('A'));

    #[test]
    fn parameters_take_the_most_general_type() {
        let mut known = Substitution::default();
        assert!(known.unify(&[(&Type::Int, &A), (&Type::Dyn, &A)]));
        assert_eq!(known.resolve(&Type::list(A), false).to_string(), "list(dyn)");
        let mut known = Substitution::default();
        assert!(!known.unify(&[(&Type::Int, &A), (&Type::Str, &A)]));
        assert_eq!(known.resolve(&A, true).to_string(), "dyn");
        assert!(!known.unify(&[(&Type::list(A), &A)]));
    }

    #[test]
    fn null_is_assignable_to_objects_but_not_to_scalars() {
        let mut known = Substitution::default();
        assert!(known.unify(&[(&Type::Null, &Type::Duration)]));
        assert!(!known.unify(&[(&Type::Null, &Type::Int)]) && !known.unify(&[(&Type::list(A), &Type::Null)]));
    }
}
