//! The type checker. It assigns a type to every node and overloads to every call, and reports mismatches.

use crate::compiler::types::{Param, Substitution, Type, most_general};
use crate::library::signatures::{self, Overload};
use crate::syntax::ast::{Ast, Fold, Literal, MapEntry, Node, NodeId};
use crate::syntax::issues::Issue;
use knarr_value::Str;

/// The types and overloads of all nodes.
pub struct TypeInfo {
    types: Vec<Type>,
    overloads: Vec<Vec<&'static Overload>>,
}

impl TypeInfo {
    pub fn type_of(&self, id: NodeId) -> &Type {
        &self.types[id.index()]
    }

    /// The overloads that fit a call. There are several if an argument's type is not known.
    pub fn overloads(&self, id: NodeId) -> &[&'static Overload] {
        &self.overloads[id.index()]
    }
}

struct Checker<'a> {
    ast: &'a mut Ast,
    issues: &'a mut Vec<Issue>,
    substitution: Substitution,
    params: u32,
    /// The variables in scope, innermost last.
    variables: Vec<(Str, Type)>,
    /// How many of `variables` the environment declares. Macros declare the others.
    global_count: usize,
    has_patch_types: bool,
    types: Vec<Option<Type>>,
    overloads: Vec<Vec<&'static Overload>>,
}

/// Type-checks the tree below `root`. Rewrites nodes that turn out to be type names or qualified calls, such as
/// `sets.contains()`. The result is complete if there are no new issues.
pub fn check(
    ast: &mut Ast,
    root: NodeId,
    variables: &[(Str, Type)],
    has_patch_types: bool,
    issues: &mut Vec<Issue>,
) -> TypeInfo {
    let n = ast.len();
    let mut checker = Checker {
        ast,
        issues,
        substitution: Substitution::default(),
        params: 0,
        variables: variables.to_vec(),
        global_count: variables.len(),
        has_patch_types,
        types: vec![None; n],
        overloads: vec![Vec::new(); n],
    };
    checker.check(root);
    let Checker { substitution: known, types, overloads, issues, .. } = checker;
    let types = types.into_iter().map(|t| t.map_or(Type::Error, |t| known.resolve(&t, true))).collect();
    if known.is_exhausted() {
        *issues = vec![Issue { at: None, message: "the types of the expression are too large".to_owned() }];
    }
    TypeInfo { types, overloads }
}

impl Checker<'_> {
    fn report(&mut self, id: NodeId, message: String) {
        self.issues.push(Issue::new(self.ast.offset(id), message));
    }

    fn report_mismatch(&mut self, id: NodeId, expected: &Type, found: &Type) {
        self.report(id, format!("expected type '{expected}' but found '{found}'"));
    }

    fn type_of(&self, id: NodeId) -> Type {
        self.types[id.index()].clone().unwrap_or(Type::Error)
    }

    fn fresh_type_param(&mut self) -> Type {
        self.params += 1;
        Type::Param(Param::Number(self.params - 1))
    }

    fn check(&mut self, id: NodeId) -> Type {
        // Check each node only once: optMap() uses its target node twice.
        if let Some(t) = &self.types[id.index()] {
            return t.clone();
        }
        let t = match self.ast.node(id).clone() {
            Node::Invalid => Type::Error,
            Node::Literal(literal) => match literal {
                Literal::Null => Type::Null,
                Literal::Bool(_) => Type::Bool,
                Literal::Int(_) => Type::Int,
                Literal::Uint(_) => Type::Uint,
                Literal::Double(_) => Type::Double,
                Literal::Str(_) => Type::Str,
                Literal::Bytes(_) => Type::Bytes,
            },
            Node::Ident(name) => self.check_ident(id, &name).unwrap_or_else(|| self.report_undeclared(id, &name)),
            Node::TypeName(_) => self.type_of(id),
            Node::Select { operand, field, test } => self.check_select(id, operand, &field, test),
            Node::Call { function, target, args } => self.check_call(id, &function, target, &args),
            Node::List(elements) => {
                let mut joined = None;
                for element in elements {
                    let t = self.check(element.value);
                    let t = self.unwrap_optional(element.value, t, element.optional);
                    joined = Some(self.join_types(joined, t));
                }
                Type::list(joined.unwrap_or_else(|| self.fresh_type_param()))
            }
            Node::Map(entries) => {
                let (mut keys, mut values) = (None, None);
                for entry in entries {
                    let key = self.check(entry.key);
                    keys = Some(self.join_types(keys, key));
                    let value = self.check(entry.value);
                    let value = self.unwrap_optional(entry.value, value, entry.optional);
                    values = Some(self.join_types(values, value));
                }
                let key = keys.unwrap_or_else(|| self.fresh_type_param());
                Type::map(key, values.unwrap_or_else(|| self.fresh_type_param()))
            }
            Node::Message(name, fields) => self.check_message(id, &name, &fields),
            Node::Fold(fold) => self.check_fold(&fold),
        };
        // Substitution also checks the type's size, so later stages never see an oversized type.
        self.substitution.resolve(&t, false);
        let t = if self.substitution.is_exhausted() { Type::Error } else { t };
        self.types[id.index()] = Some(t.clone());
        t
    }

    fn report_undefined_field(&mut self, id: NodeId, field: &str) -> Type {
        self.report(id, format!("undefined field '{field}'"));
        Type::Error
    }

    fn report_undeclared(&mut self, id: NodeId, name: &str) -> Type {
        self.report(id, format!("undeclared reference to '{name}' (in container '')"));
        Type::Error
    }

    fn type_by_name(&self, name: &str) -> Option<Type> {
        let is_message = self.has_patch_types && (name == "JSONPatch" || name.split('.').next() == Some("Object"));
        if is_message { Some(Type::Message(name.into())) } else { signatures::type_by_name(name) }
    }

    fn check_message(&mut self, id: NodeId, name: &str, fields: &[MapEntry]) -> Type {
        let Some(message @ Type::Message(_)) = self.type_by_name(name.trim_start_matches('.')) else {
            return self.report_undeclared(id, name);
        };
        for entry in fields {
            let Node::Literal(Literal::Str(field)) = self.ast.node(entry.key).clone() else { continue };
            let found = self.check(entry.value);
            let found = self.unwrap_optional(entry.value, found, entry.optional);
            let expected = self.message_field_type(entry.key, message.name(), &field);
            if !self.substitution.unify(&[(&expected, &found)]) {
                let why = format!("expected type of field '{field}' is '{expected}' but provided type is '{found}'");
                self.report(entry.key, why);
            }
        }
        message
    }

    fn message_field_type(&mut self, id: NodeId, message: &str, field: &str) -> Type {
        match field {
            _ if message != "JSONPatch" => Type::Dyn,
            "value" => Type::Dyn,
            "op" | "path" | "from" => Type::Str,
            _ => self.report_undefined_field(id, field),
        }
    }

    fn is_local(&self, name: &str) -> bool {
        self.variables[self.global_count..].iter().any(|(local, _)| local == name)
    }

    /// Returns the type of a variable or type name. A leading dot selects the global variable, even if a macro's
    /// variable shadows it.
    fn check_ident(&mut self, id: NodeId, name: &str) -> Option<Type> {
        let bare_name = name.trim_prefix('.');
        if name != bare_name
            && self.is_local(bare_name)
            && let Some((_, t)) = self.variables[..self.global_count].iter().find(|(n, _)| n == bare_name)
        {
            return Some(t.clone());
        }
        if let Some((name, t)) = self.variables.iter().rev().find(|(n, _)| n == bare_name).cloned() {
            self.ast.replace(id, Node::Ident(name));
            return Some(t);
        }
        let named = self.type_by_name(bare_name)?;
        self.ast.replace(id, Node::TypeName(bare_name.into()));
        Some(Type::Type(Some(named.into())))
    }

    fn check_select(&mut self, id: NodeId, operand: NodeId, field: &str, test: bool) -> Type {
        if !test
            && let Some(name) = self.ast.qualified_name(id)
            && !name.split('.').next().is_some_and(|first| self.is_local(first))
            && (self.type_by_name(&name).is_some() || self.variables.iter().any(|(n, _)| *n == name))
            && let Some(t) = self.check_ident(id, &name)
        {
            return t;
        }
        let t = self.field_type(id, operand, field, false);
        if test { Type::Bool } else { self.substitution.resolve(&t, false) }
    }

    /// The type of `operand.field`. A field of an optional value is optional.
    fn field_type(&mut self, id: NodeId, operand: NodeId, field: &str, optional: bool) -> Type {
        let t = self.check(operand);
        let t = self.substitution.resolve(&t, false);
        let (t, optional) = match &t {
            Type::Optional(inner) => (Type::clone(inner), true),
            _ => (t, optional),
        };
        let result = match &t {
            Type::Map(pair) => pair.1.clone(),
            Type::Object(name, decl) => match decl.field(field) {
                Some(found) => found.decl.to_cel_type(&format!("{name}.{field}")),
                None => self.report_undefined_field(id, field),
            },
            Type::Struct(object) => match object.fields.iter().find(|(name, _)| name == field) {
                Some((_, t)) => t.clone(),
                None => self.report_undefined_field(id, field),
            },
            Type::Message(name) => self.message_field_type(id, name, field),
            Type::Library(name) if name.starts_with("kubernetes.") => {
                self.report(id, format!("unexpected failed resolution of '{name}'"));
                Type::Error
            }
            Type::Param(_) => {
                self.substitution.unify(&[(&Type::Dyn, &t)]);
                Type::Dyn
            }
            _ => {
                if !t.is_dyn_or_error() {
                    self.report(id, format!("type '{t}' does not support field selection"));
                }
                Type::Dyn
            }
        };
        if optional { Type::optional(result) } else { result }
    }

    fn check_call(&mut self, id: NodeId, function: &str, target: Option<NodeId>, args: &[NodeId]) -> Type {
        if function == "_?._"
            && let Node::Literal(Literal::Str(field)) = self.ast.node(args[1]).clone()
        {
            self.check(args[1]);
            let t = self.field_type(id, args[0], &field, true);
            return self.substitution.resolve(&t, false);
        }
        for arg in args {
            self.check(*arg);
        }
        let bare_name = function.trim_prefix('.');
        let Some(target) = target else {
            return match signatures::find_overloads(bare_name) {
                Some(overloads) => self.resolve_overload(id, bare_name, overloads, None, args),
                None => self.report_undeclared(id, function),
            };
        };
        // `sets.contains(a, b)` is a function with a dot in its name, not a method of `sets`.
        if let Some(prefix) = self.ast.qualified_name(target) {
            let name = format!("{}.{function}", prefix.trim_prefix('.'));
            let is_declared = self.has_patch_types || name != "jsonpatch.escapeKey";
            if is_declared && let Some(overloads) = signatures::find_overloads(&name) {
                let call = Node::Call { function: name.as_str().into(), target: None, args: args.to_vec() };
                self.ast.replace(id, call);
                return self.resolve_overload(id, &name, overloads, None, args);
            }
        }
        self.check(target);
        match signatures::find_overloads(function) {
            Some(overloads) => self.resolve_overload(id, function, overloads, Some(target), args),
            None => self.report_undeclared(id, function),
        }
    }

    fn resolve_overload(
        &mut self,
        id: NodeId,
        function: &str,
        overloads: &'static [Overload],
        target: Option<NodeId>,
        args: &[NodeId],
    ) -> Type {
        let given: Vec<Type> = target.iter().chain(args).map(|arg| self.type_of(*arg)).collect();
        if matches!(function, "_&&_" | "_||_") {
            let mut fits = true;
            for (arg, t) in args.iter().zip(&given) {
                if !self.substitution.unify(&[(t, &Type::Bool)]) {
                    self.report_mismatch(*arg, &Type::Bool, t);
                    fits = false;
                }
            }
            self.overloads[id.index()].extend(overloads);
            return if fits { Type::Bool } else { Type::Error };
        }
        let mut result: Option<Type> = None;
        for overload in overloads.iter().filter(|o| o.member == target.is_some() && o.args.len() == given.len()) {
            // Each call gets fresh type parameters.
            let mut fresh = Substitution::default();
            for letter in &overload.type_params {
                fresh.set(Param::Letter(*letter), self.fresh_type_param());
            }
            let expected: Vec<Type> = overload.args.iter().map(|t| fresh.resolve(t, false)).collect();
            if !self.substitution.unify(&given.iter().zip(&expected).collect::<Vec<_>>()) {
                continue;
            }
            self.overloads[id.index()].push(overload);
            let t = self.substitution.resolve(&fresh.resolve(&overload.result, false), false);
            result = Some(match result {
                Some(Type::Dyn) => Type::Dyn,
                Some(first) if !t.equals(&first, false) => Type::Dyn,
                Some(first) => first,
                None => t,
            });
        }
        result.unwrap_or_else(|| {
            let mut shown: Vec<String> = given.iter().map(|t| self.substitution.resolve(t, true).to_string()).collect();
            let before = if target.is_some() { shown.remove(0) + "." } else { String::new() };
            let signature = format!("{before}({})", shown.join(", "));
            self.report(id, format!("found no matching overload for '{function}' applied to '{signature}'"));
            Type::Error
        })
    }

    /// Returns the inner type of an optional element such as `?x`.
    fn unwrap_optional(&mut self, id: NodeId, t: Type, optional: bool) -> Type {
        match &t {
            _ if !optional => t,
            Type::Optional(inner) => Type::clone(inner),
            Type::Dyn => t,
            _ => {
                self.report_mismatch(id, &Type::optional(t.clone()), &t);
                t
            }
        }
    }

    /// Finds the common type of a literal's elements. `lint.rs` rejects mixed types, except in format() arguments.
    fn join_types(&mut self, joined: Option<Type>, t: Type) -> Type {
        match joined {
            None => t,
            Some(joined) if self.substitution.unify(&[(&joined, &t)]) => most_general(&joined, &t).clone(),
            Some(_) => Type::Dyn,
        }
    }

    fn check_fold(&mut self, fold: &Fold) -> Type {
        let range = self.check(fold.range);
        let accumulator = self.check(fold.init);
        let range_type = self.substitution.resolve(&range, false);
        let (first, second) = match &range_type {
            Type::List(element) if fold.second.is_some() => (Type::Int, Type::clone(element)),
            Type::List(element) => (Type::clone(element), Type::Dyn),
            Type::Map(pair) => (pair.0.clone(), pair.1.clone()),
            Type::Dyn | Type::Error | Type::Param(_) => {
                self.substitution.unify(&[(&Type::Dyn, &range_type)]);
                (Type::Dyn, Type::Dyn)
            }
            other => {
                let message = format!(
                    "expression of type '{other}' cannot be range of a comprehension (must be list, map, or dynamic)"
                );
                self.report(fold.range, message);
                (Type::Error, Type::Error)
            }
        };
        let outside = self.variables.len();
        self.variables.push((fold.accumulator.clone(), accumulator.clone()));
        self.variables.push((fold.first.clone(), first));
        self.variables.extend(fold.second.clone().map(|name| (name, second)));
        for (id, expected) in [(fold.condition, Type::Bool), (fold.step, accumulator)] {
            let t = self.check(id);
            if !self.substitution.unify(&[(&expected, &t)]) {
                self.report_mismatch(id, &expected, &t);
            }
        }
        self.variables.truncate(outside + 1);
        let t = self.check(fold.result);
        self.variables.truncate(outside);
        self.substitution.resolve(&t, false)
    }
}
