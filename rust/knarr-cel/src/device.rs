//! Device selectors: expressions with the variable `device`. Source: k8s.io/dynamic-resource-allocation, `cel`.

use std::collections::BTreeMap;
use std::sync::Arc;

use knarr_value::{Quantity, Str, Value};

pub use crate::device_costs::COST_MAX;
use crate::device_costs::SOURCE_BYTE_COST;
use crate::library::dispatch::is_integer_quantity;
use crate::library::semver::Semver;
use crate::runtime::eval::Evaluator;
use crate::runtime::host::NoHost;
use crate::runtime::val::{LibraryValue, OwnedMap, Text};
use crate::schema::Decl;
use crate::{Dialect, Error, Expression, Struct, Type, Val};

/// Kubernetes' limit for the length of a selector.
pub const SOURCE_BYTES_MAX: usize = 10 * 1024;

/// The value of a device's attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attribute {
    Bool(bool),
    Int(i64),
    Text(Str),
    Version(Str),
    /// Selectors can read a list attribute, but a list never satisfies a claim's constraint.
    List(Vec<Attribute>),
    Unsupported,
}

impl Attribute {
    pub fn from_value(attribute: &Value) -> Self {
        let set = attribute.entries().find(|(_, value)| !value.is_null());
        set.map_or(Self::Unsupported, |(field, value)| Self::from_field(field, value))
    }

    fn from_field(field: &str, value: &Value) -> Self {
        match (field, value) {
            (_, Value::List(items)) => Self::List(items.iter().map(|item| Self::from_field(field, item)).collect()),
            ("bool" | "bools", Value::Bool(value)) => Self::Bool(*value),
            ("int" | "ints", Value::Int(value)) => Self::Int(*value),
            ("string" | "strings", Value::Str(value)) => Self::Text(value.clone()),
            ("version" | "versions", Value::Str(value)) => Self::Version(value.clone()),
            _ => Self::Unsupported,
        }
    }

    fn to_val(&self) -> Result<Val<'_>, String> {
        Ok(match self {
            Self::Bool(value) => Val::Bool(*value),
            Self::Int(value) => Val::Int(*value),
            Self::Text(value) => text(value),
            Self::Version(value) => {
                let version = Semver::parse(value).map_err(|why| format!("parse semantic version: {why}"))?;
                Val::library(LibraryValue::Semver(version))
            }
            Self::List(items) => Val::list(items.iter().map(Self::to_val).collect::<Result<_, _>>()?),
            Self::Unsupported => return Err("unsupported attribute value".to_owned()),
        })
    }
}

/// The value of the variable `device`, or the reason why the value could not be built.
pub struct DeviceVariable<'a>(Result<Val<'a>, String>);

impl<'a> DeviceVariable<'a> {
    /// Builds the variable. If the name of an attribute or capacity has no domain, the driver's domain is used.
    pub fn new(
        driver: &'a str,
        is_shareable: bool,
        attributes: &'a [(Str, Attribute)],
        capacity: impl Iterator<Item = (&'a str, Quantity)>,
    ) -> Self {
        let mut values = Vec::with_capacity(attributes.len());
        for (name, attribute) in attributes {
            match attribute.to_val() {
                Ok(value) => values.push((name.as_str(), value)),
                Err(why) => return Self(Err(format!("attribute {name}: {why}"))),
            }
        }
        let capacity = capacity.map(|(name, amount)| {
            (name, Val::library(LibraryValue::Quantity(amount, is_integer_quantity(&amount.canonical()))))
        });
        let mut device = OwnedMap::default();
        device.set(text("driver"), text(driver));
        device.set(text("allowMultipleAllocations"), Val::Bool(is_shareable));
        device.set(text("attributes"), group_by_domain(driver, values.into_iter()));
        device.set(text("capacity"), group_by_domain(driver, capacity));
        Self(Ok(device.into()))
    }
}

fn text(text: &str) -> Val<'_> {
    Val::Str(Text::Borrowed(text))
}

fn group_by_domain<'a>(driver: &'a str, values: impl Iterator<Item = (&'a str, Val<'a>)>) -> Val<'a> {
    let mut domains: BTreeMap<&str, OwnedMap<'_>> = BTreeMap::new();
    for (name, value) in values {
        let (domain, name) = name.split_once('/').unwrap_or((driver, name));
        domains.entry(domain).or_default().set(text(name), value);
    }
    let mut grouped = OwnedMap::default();
    grouped.defaults_to_empty_map = true;
    for (domain, values) in domains {
        grouped.set(text(domain), values.into());
    }
    grouped.into()
}

/// A compiled selector.
#[derive(Debug)]
pub struct Selector(Expression);

impl Selector {
    /// Compiles a selector, and adds the effort to `work`, in units of cost.
    pub fn compile(source: &str, work: &mut u64) -> Result<Self, Error> {
        let by_domain = |values| Type::map(Type::Str, Type::map(Type::Str, values));
        let fields = vec![
            ("driver".into(), Type::Str),
            ("allowMultipleAllocations".into(), Type::Bool),
            ("attributes".into(), by_domain(Type::Dyn)),
            ("capacity".into(), by_domain(Type::Library("kubernetes.Quantity"))),
        ];
        let declared = [("device".into(), Type::Struct(Arc::new(Struct { name: "kubernetes.DRADevice", fields })))];
        let built = Expression::build(source, &declared, vec!["device".into()], &Decl::unknown(), Dialect::Device);
        *work += source.len() as u64 * SOURCE_BYTE_COST;
        *work += match &built {
            Ok(expression) => expression.patterns_cost,
            Err(Error::Constant(_)) => COST_MAX,
            Err(_) => 0,
        };
        let expression = built?;
        match expression.result_type() {
            Type::Bool | Type::Dyn => Ok(Self(expression)),
            other => {
                Err(Error::Result(format!("must evaluate to bool or the unknown type, not {}", other.full_name())))
            }
        }
    }

    /// The estimated worst-case cost of an evaluation.
    pub fn cost_max(&self) -> u64 {
        self.0.cost_max()
    }

    /// Evaluates the selector, and adds the effort to `work`, in units of cost.
    pub fn matches(&self, device: &DeviceVariable<'_>, work: &mut u64) -> Result<bool, String> {
        let mut evaluator = Evaluator::new(vec![device.0.clone()?], COST_MAX, &NoHost).metered();
        let result = evaluator.eval(&self.0.root);
        *work = work.saturating_add(evaluator.cost).saturating_add(evaluator.extra_work());
        match result.map_err(|error| error.to_string())? {
            Val::Bool(matches) => Ok(matches),
            other => Err(format!("CEL result of type {} could not be converted to bool", other.type_name())),
        }
    }
}
