//! Turns the checked tree into an executable plan: resolves variables to slots, folds constants, and compiles regular
//! expressions.

use crate::compiler::check::TypeInfo;
use crate::library::dispatch::{self, Function};
use crate::library::numbers;
use crate::library::signatures::{CostRule, Overload};
use crate::runtime::cost;
use crate::runtime::val::{OwnedMap, Text, Val};
use crate::syntax::ast::{Ast, Fold, Literal, MacroForm, MapEntry, Node, NodeId};
use crate::{Dialect, device_costs};
use knarr_value::Str;
use knarr_value::pattern::{COMPILED_BYTES_MAX, compile};
use regex::Regex;
use std::cmp::Ordering;

pub type OperandPair = Box<(Op, Op)>;

#[derive(Debug)]
pub enum Op {
    Constant(Val<'static>),
    /// Reads the variable in this slot.
    Variable(usize),
    Select(Box<Op>, Str),
    Has(Box<Op>, Str),
    /// An optional field selection: `a.?b`, or `a.b` where `a` is optional.
    OptionalSelect(Box<Op>, Str),
    Index(OperandPair),
    OptionalIndex(OperandPair),
    Not(Box<Op>),
    And(Vec<Op>),
    Or(Vec<Op>),
    If(Box<[Op; 3]>),
    Equal {
        sides: OperandPair,
        negated: bool,
    },
    Compare {
        sides: OperandPair,
        accept: fn(Ordering) -> bool,
        rule: CostRule,
    },
    Arithmetic {
        sides: OperandPair,
        function: BinaryOperator,
        rule: CostRule,
    },
    Negate(Box<Op>),
    In {
        sides: OperandPair,
        rule: CostRule,
    },
    /// Membership in a constant list.
    InSet(Box<Op>, OwnedMap<'static>),
    Call {
        name: Str,
        function: Function,
        args: Vec<Op>,
        rule: CostRule,
        guard: OverloadGuard,
    },
    /// A call whose second argument is a pattern. A constant pattern is compiled in advance.
    Regex {
        name: Str,
        args: Vec<Op>,
        pattern: Option<Regex>,
        rule: CostRule,
        guard: OverloadGuard,
    },
    /// An authorization check: `target.check(verb)`.
    Authorize(OperandPair, OverloadGuard),
    Sum {
        list: Box<Op>,
        of: String,
        guard: OverloadGuard,
    },
    /// `a.or(b)`, or `a.orValue(b)` if `value` is set.
    Otherwise {
        sides: OperandPair,
        value: bool,
        /// If true, a non-optional `a` is an error, as in Kubernetes. If false, `a` is the result, as in earlier
        /// releases. The standard dialect is not strict, so that expressions stored by an earlier release keep working.
        is_strict: bool,
    },
    List(Vec<(Op, bool)>),
    Map(Vec<(Op, Op, bool)>),
    /// A message literal: the name of its type, and its fields.
    Message(Str, Vec<(Op, Op, bool)>),
    /// Binds the value of the first operand to a variable, and then evaluates the second operand.
    Let(OperandPair),
    Loop(Box<Loop>),
    /// `target.optMap(variable, body)`, or `optFlatMap` if `flat` is set.
    Bind {
        sides: OperandPair,
        flat: bool,
        used: bool,
    },
}

/// The overloads to check at run time. Empty if the argument types are known statically.
pub type OverloadGuard = Vec<&'static Overload>;

/// An arithmetic operator.
pub type BinaryOperator = for<'a> fn(&Val<'a>, &Val<'a>) -> crate::runtime::val::Result<Val<'a>>;

#[derive(Debug)]
pub struct Loop {
    pub range: Op,
    pub two_variables: bool,
    pub filter: Option<Op>,
    pub body: Op,
    pub kind: LoopKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoopKind {
    All,
    Exists,
    ExistsOne,
    List,
    Map,
    Entries,
}

impl Op {
    /// Whether the operation is a lookup. A lookup costs one unit, except in a branch of `?:`.
    pub fn is_lookup(&self) -> bool {
        matches!(self, Op::Variable(_) | Op::Select(..) | Op::OptionalSelect(..) | Op::Index(_) | Op::OptionalIndex(_))
    }
}

struct Planner<'a> {
    ast: &'a Ast,
    checked: &'a TypeInfo,
    variables: Vec<Str>,
    dialect: Dialect,
    patterns_cost: u64,
}

type PlanResult = Result<Op, String>;

/// Returns the plan and the cost of compiling its patterns. Fails if a constant subexpression cannot be evaluated.
pub fn plan(
    ast: &Ast,
    root: NodeId,
    checked: &TypeInfo,
    variables: Vec<Str>,
    dialect: Dialect,
) -> Result<(Op, u64), String> {
    let mut planner = Planner { ast, checked, variables, dialect, patterns_cost: 0 };
    Ok((planner.plan(root)?, planner.patterns_cost))
}

impl Planner<'_> {
    fn plan(&mut self, id: NodeId) -> PlanResult {
        Ok(match self.ast.node(id) {
            // Not expected here: the caller only plans trees without errors.
            Node::Invalid => return Err("the expression has errors".to_owned()),
            Node::Literal(literal) => Op::Constant(literal_value(literal)),
            Node::TypeName(name) => Op::Constant(dispatch::type_value(name)),
            Node::Ident(name) => {
                let slot = match name.strip_prefix('.') {
                    Some(global) => self.variables.iter().position(|v| v == global),
                    None => self.variables.iter().rposition(|v| v == name),
                };
                Op::Variable(slot.ok_or_else(|| format!("no such attribute(s): {name}"))?)
            }
            Node::Select { operand, field, test } => {
                let operand = Box::new(self.plan(*operand)?);
                if *test { Op::Has(operand, field.clone()) } else { Op::Select(operand, field.clone()) }
            }
            Node::List(elements) => {
                let planned: Result<Vec<_>, _> =
                    elements.iter().map(|e| Ok::<_, String>((self.plan(e.value)?, e.optional))).collect();
                let planned = planned?;
                let constants = planned.iter().map(|(op, optional)| match op {
                    Op::Constant(value) if !optional => Some(value.clone()),
                    _ => None,
                });
                match constants.collect::<Option<Vec<_>>>() {
                    Some(values) => Op::Constant(Val::list(values)),
                    None => Op::List(planned),
                }
            }
            Node::Message(name, fields) => Op::Message(name.trim_start_matches('.').into(), self.plan_entries(fields)?),
            Node::Map(entries) => {
                let planned = self.plan_entries(entries)?;
                let mut map = OwnedMap::default();
                for (key, value, optional) in &planned {
                    let (Op::Constant(key), Op::Constant(value), false) = (key, value, optional) else {
                        return Ok(Op::Map(planned));
                    };
                    map.set(key.clone(), value.clone());
                }
                Op::Constant(map.into())
            }
            Node::Call { function, target, args } => {
                let args: Vec<NodeId> = target.iter().chain(args).copied().collect();
                self.plan_call(id, function, &args)?
            }
            Node::Fold(fold) => self.plan_fold(fold)?,
        })
    }

    fn plan_entries(&mut self, entries: &[MapEntry]) -> Result<Vec<(Op, Op, bool)>, String> {
        entries.iter().map(|e| Ok((self.plan(e.key)?, self.plan(e.value)?, e.optional))).collect()
    }

    fn plan_pair(&mut self, args: &[NodeId]) -> Result<OperandPair, String> {
        Ok(Box::new((self.plan(args[0])?, self.plan(args[1])?)))
    }

    fn plan_call(&mut self, id: NodeId, function: &str, args: &[NodeId]) -> PlanResult {
        let rule = cost::select_cost_rule(self.checked.overloads(id));
        Ok(match function {
            "_&&_" => Op::And(self.plan_all(args)?),
            "_||_" => Op::Or(self.plan_all(args)?),
            "_?_:_" => match Self::optional_binding(self.ast, args[1]) {
                Some((fold, used, flat)) => self.plan_bind(args[0], fold, used, flat)?,
                None => Op::If(Box::new([self.plan(args[0])?, self.plan(args[1])?, self.plan(args[2])?])),
            },
            "!_" => Op::Not(Box::new(self.plan(args[0])?)),
            "-_" => Op::Negate(Box::new(self.plan(args[0])?)),
            "_==_" | "_!=_" => Op::Equal { sides: self.plan_pair(args)?, negated: function == "_!=_" },
            "_<_" => Op::Compare { sides: self.plan_pair(args)?, accept: Ordering::is_lt, rule },
            "_<=_" => Op::Compare { sides: self.plan_pair(args)?, accept: Ordering::is_le, rule },
            "_>_" => Op::Compare { sides: self.plan_pair(args)?, accept: Ordering::is_gt, rule },
            "_>=_" => Op::Compare { sides: self.plan_pair(args)?, accept: Ordering::is_ge, rule },
            "_+_" => Op::Arithmetic { sides: self.plan_pair(args)?, function: numbers::add, rule },
            "_-_" => Op::Arithmetic { sides: self.plan_pair(args)?, function: numbers::subtract, rule },
            "_*_" => Op::Arithmetic { sides: self.plan_pair(args)?, function: numbers::multiply, rule },
            "_/_" => Op::Arithmetic { sides: self.plan_pair(args)?, function: numbers::divide, rule },
            "_%_" => Op::Arithmetic { sides: self.plan_pair(args)?, function: numbers::modulo, rule },
            "_[_]" => Op::Index(self.plan_pair(args)?),
            "_[?_]" => Op::OptionalIndex(self.plan_pair(args)?),
            "_?._" => match self.ast.node(args[1]) {
                Node::Literal(Literal::Str(field)) => Op::OptionalSelect(Box::new(self.plan(args[0])?), field.clone()),
                _ => Op::OptionalIndex(self.plan_pair(args)?),
            },
            "@in" => {
                let sides = self.plan_pair(args)?;
                match &sides.1 {
                    // An empty list contains nothing, so the value is not evaluated.
                    Op::Constant(Val::List(list)) if rule == CostRule::InList && list.is_empty() => {
                        Op::Constant(Val::Bool(false))
                    }
                    Op::Constant(Val::List(list)) if rule == CostRule::InList => match dispatch::constant_set(list) {
                        Some(set) => Op::InSet(Box::new(sides.0), set),
                        None => Op::In { sides, rule },
                    },
                    _ => Op::In { sides, rule },
                }
            }
            "or" | "orValue" => Op::Otherwise {
                sides: self.plan_pair(args)?,
                value: function == "orValue",
                is_strict: self.dialect != Dialect::Standard,
            },
            "check" => Op::Authorize(self.plan_pair(args)?, self.overload_guard(id, args)),
            "sum" => {
                let of = self.checked.type_of(id).name().to_owned();
                Op::Sum { list: Box::new(self.plan(args[0])?), of, guard: self.overload_guard(id, args) }
            }
            "matches" | "find" | "findAll" => self.plan_regex(id, function, args, rule)?,
            "bool" | "bytes" | "double" | "duration" | "dyn" | "int" | "string" | "timestamp" | "type" | "uint" => {
                match self.plan(args[0])? {
                    Op::Constant(value) => {
                        Op::Constant(numbers::convert(function, &value).map_err(|fault| fault.to_string())?)
                    }
                    arg => self.plan_function(id, function, vec![arg], args),
                }
            }
            _ => {
                let planned = self.plan_all(args)?;
                self.plan_function(id, function, planned, args)
            }
        })
    }

    fn plan_function(&self, id: NodeId, function: &str, args: Vec<Op>, ids: &[NodeId]) -> Op {
        let rule = cost::select_cost_rule(self.checked.overloads(id));
        Op::Call {
            name: function.into(),
            function: dispatch::find_function(function),
            args,
            rule,
            guard: self.overload_guard(id, ids),
        }
    }

    fn overload_guard(&self, id: NodeId, args: &[NodeId]) -> OverloadGuard {
        let certain = args.iter().all(|arg| self.checked.type_of(*arg).is_static());
        if certain { Vec::new() } else { self.checked.overloads(id).to_vec() }
    }

    fn plan_all(&mut self, ids: &[NodeId]) -> Result<Vec<Op>, String> {
        ids.iter().map(|id| self.plan(*id)).collect()
    }

    fn plan_regex(&mut self, id: NodeId, function: &str, args: &[NodeId], rule: CostRule) -> PlanResult {
        let guard = self.overload_guard(id, args);
        let args = self.plan_all(args)?;
        let pattern = match &args[1] {
            Op::Constant(Val::Str(pattern)) if self.dialect == Dialect::Device => {
                Some(device_costs::compile_pattern(pattern, &mut self.patterns_cost)?)
            }
            Op::Constant(Val::Str(pattern)) => Some(compile(pattern, COMPILED_BYTES_MAX)?),
            _ => None,
        };
        Ok(Op::Regex { name: function.into(), args, pattern, rule, guard })
    }

    /// Recognizes the binding that `optMap` or `optFlatMap` expands to.
    fn optional_binding(ast: &Ast, branch: NodeId) -> Option<(&Fold, bool, bool)> {
        let bound = |id: NodeId, flat: bool| match ast.node(id) {
            Node::Fold(fold) => match fold.form {
                MacroForm::Bind { used } => Some((&**fold, used, flat)),
                _ => None,
            },
            _ => None,
        };
        match ast.node(branch) {
            Node::Call { function, args, .. } if function == "optional.of" => bound(args[0], false),
            _ => bound(branch, true),
        }
    }

    /// Plans `optMap` or `optFlatMap`. `has_value` is the call `target.hasValue()`.
    fn plan_bind(&mut self, has_value: NodeId, fold: &Fold, used: bool, flat: bool) -> PlanResult {
        let target = match self.ast.node(has_value) {
            Node::Call { target: Some(target), .. } => *target,
            _ => return Err("the macro has no target".to_owned()),
        };
        Ok(Op::Bind { sides: self.plan_binding(target, fold)?, flat, used })
    }

    /// Plans the value of a binding, and the body that uses it.
    fn plan_binding(&mut self, target: NodeId, fold: &Fold) -> Result<OperandPair, String> {
        let target = self.plan(target)?;
        self.variables.push(fold.accumulator.clone());
        let body = self.plan(fold.result);
        self.variables.pop();
        Ok(Box::new((target, body?)))
    }

    fn plan_fold(&mut self, fold: &Fold) -> PlanResult {
        let (kind, filter, body) = match fold.form {
            MacroForm::All(body) => (LoopKind::All, None, body),
            MacroForm::Exists(body) => (LoopKind::Exists, None, body),
            MacroForm::ExistsOne(body) => (LoopKind::ExistsOne, None, body),
            MacroForm::List { filter, value } => (LoopKind::List, filter, value),
            MacroForm::Map { filter, value } => (LoopKind::Map, filter, value),
            MacroForm::Entries { filter, value } => (LoopKind::Entries, filter, value),
            MacroForm::Let => return self.plan_binding(fold.init, fold).map(Op::Let),
            MacroForm::Bind { .. } => return Err("a binding stands alone".to_owned()),
        };
        let range = self.plan(fold.range)?;
        let outside = self.variables.len();
        self.variables.push(fold.first.clone());
        self.variables.extend(fold.second.clone());
        let inside = filter.map(|filter| self.plan(filter)).transpose().and_then(|f| Ok((f, self.plan(body)?)));
        self.variables.truncate(outside);
        let (filter, body) = inside?;
        Ok(Op::Loop(Box::new(Loop { range, two_variables: fold.second.is_some(), filter, body, kind })))
    }
}

pub fn literal_value(literal: &Literal) -> Val<'static> {
    match literal {
        Literal::Null => Val::Null,
        Literal::Bool(b) => Val::Bool(*b),
        Literal::Int(i) => Val::Int(*i),
        Literal::Uint(u) => Val::Uint(*u),
        Literal::Double(d) => Val::Double(*d),
        Literal::Str(s) => Val::Str(Text::Shared(s.as_str().into())),
        Literal::Bytes(b) => Val::Bytes(b.as_slice().into()),
    }
}
