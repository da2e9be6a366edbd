//! Rust functions that declarations refer to by name, for logic that declarative rules cannot express.
//!
//! Each kind or family of kinds has one module in knarr-kinds, which lists its functions in a [`Natives`]. A
//! [`Library`] combines the functions of all modules. Names are resolved when a kind is compiled, not while it is
//! served.

use std::fmt;

use knarr_value::Value;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use crate::admission::Plugin;
use crate::behavior::Behavior;
use crate::error::{CompileError, FieldError};
use crate::gates::GatedField;
use crate::rules::scope::Scope;
use crate::table::Cell;

/// A validation function. It checks the scope's value, and appends any errors to the list.
pub type Check = dyn Fn(&Scope<'_>, &mut Vec<FieldError>) + Send + Sync;

/// The result of building a function from its arguments.
pub type BuildResult<T> = Result<Box<T>, serde_json::Error>;

/// A native rule.
#[derive(Clone, Copy)]
pub enum Rule {
    /// A rule without arguments.
    Plain(fn(&Scope<'_>, &mut Vec<FieldError>)),
    /// A rule with arguments. It is built separately for each use in a declaration; see [`rule_with_args`].
    With(fn(Json) -> BuildResult<Check>),
}

/// Builds a rule, parsing its arguments once. Fails if they are invalid.
pub fn rule_with_args<T>(given: Json, run: fn(&T, &Scope<'_>, &mut Vec<FieldError>)) -> BuildResult<Check>
where
    T: DeserializeOwned + Send + Sync + 'static,
{
    let given: T = serde_json::from_value(given)?;
    Ok(Box::new(move |scope, errors| run(&given, scope, errors)))
}

/// Builds an admission plugin from its settings.
pub type MakePlugin = fn(Json) -> BuildResult<dyn Plugin>;

/// Builds a kind's behavior from the cluster's settings.
pub type MakeBehavior = fn(Json) -> BuildResult<dyn Behavior>;

/// A function that sets the defaults in a value. Each such function is declared for one type.
pub type Defaulter = fn(&mut Value);

/// Changes an object before validation. On an update, the second argument is the old object.
pub type Step = fn(&mut Value, Option<&Value>);

/// Converts an object between a served version and the storage version. Needed only if the versions differ in more than
/// the names of top-level fields.
#[derive(Clone, Copy)]
pub struct Conversion {
    pub to_stored: fn(&mut Value),
    pub from_stored: fn(&mut Value),
}

/// The native functions of one module in knarr-kinds, under the names that declarations use.
pub struct Natives {
    pub rules: &'static [(&'static str, Rule)],
    pub defaults: &'static [(&'static str, Defaulter)],
    pub steps: &'static [(&'static str, Step)],
    pub cells: &'static [(&'static str, Cell)],
    pub conversions: &'static [(&'static str, Conversion)],
    /// Admission plugins, built from their settings.
    pub plugins: &'static [(&'static str, MakePlugin)],
    /// The behavior of kinds, built from the cluster's settings.
    pub behaviors: &'static [(&'static str, MakeBehavior)],
    /// Gated fields. They apply to every kind that contains their type.
    pub gates: &'static [GatedField],
}

impl Natives {
    /// No functions. Use `..Natives::NONE` to fill in omitted fields.
    pub const NONE: Self = Self {
        rules: &[],
        defaults: &[],
        steps: &[],
        cells: &[],
        conversions: &[],
        plugins: &[],
        behaviors: &[],
        gates: &[],
    };
}

/// Functions with their names. A linear search is enough, because names are resolved only when a kind is compiled.
type NamedFunctions<T> = Vec<(&'static str, T)>;

/// All native functions, by name.
#[derive(Default)]
pub struct Library {
    rules: NamedFunctions<Rule>,
    defaults: NamedFunctions<Defaulter>,
    steps: NamedFunctions<Step>,
    cells: NamedFunctions<Cell>,
    conversions: NamedFunctions<Conversion>,
    plugins: NamedFunctions<MakePlugin>,
    behaviors: NamedFunctions<MakeBehavior>,
    pub(crate) gates: Vec<GatedField>,
}

impl fmt::Debug for Library {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Library of {} rules", self.rules.len())
    }
}

impl Library {
    /// Collects the functions of these modules, and the table cell functions that all kinds share. Panics if two
    /// functions of one type have the same name.
    pub fn from_natives(files: &[&Natives]) -> Self {
        fn add<T: Copy>(to: &mut NamedFunctions<T>, from: &[(&'static str, T)]) {
            for (name, function) in from {
                assert!(to.iter().all(|(known, _)| known != name), "two native functions are called {name}");
                to.push((name, *function));
            }
        }
        let mut library = Self::default();
        add(&mut library.cells, crate::table::CELLS);
        for file in files {
            add(&mut library.rules, file.rules);
            add(&mut library.defaults, file.defaults);
            add(&mut library.steps, file.steps);
            add(&mut library.cells, file.cells);
            add(&mut library.conversions, file.conversions);
            add(&mut library.plugins, file.plugins);
            add(&mut library.behaviors, file.behaviors);
            library.gates.extend_from_slice(file.gates);
        }
        library
    }

    /// Builds the native rule `name` with the given arguments.
    pub(crate) fn build_rule(&self, at: &str, name: &str, given: Option<Json>) -> Result<Box<Check>, CompileError> {
        match (find_native(at, &self.rules, "rule", name)?, given) {
            (Rule::Plain(run), None) => Ok(Box::new(run)),
            (Rule::Plain(_), Some(_)) => Err(CompileError::new(at, format!("the rule {name} takes no arguments"))),
            (Rule::With(make), given) => make(given.unwrap_or_else(|| serde_json::json!({})))
                .map_err(|error| CompileError::new(at, format!("the rule {name}: {error}"))),
        }
    }

    pub(crate) fn find_defaulter(&self, at: &str, name: &str) -> Result<Defaulter, CompileError> {
        find_native(at, &self.defaults, "default", name)
    }

    pub(crate) fn find_step(&self, at: &str, name: &str) -> Result<Step, CompileError> {
        find_native(at, &self.steps, "step", name)
    }

    /// Looks up a table cell function by name.
    pub fn find_cell(&self, at: &str, name: &str) -> Result<Cell, CompileError> {
        find_native(at, &self.cells, "cell", name)
    }

    pub(crate) fn find_conversion(&self, name: &str) -> Result<Conversion, CompileError> {
        find_native("storage", &self.conversions, "conversion", name)
    }

    pub(crate) fn build_plugin(&self, name: &str, settings: Json) -> Result<Box<dyn Plugin>, CompileError> {
        let make = find_native("admission", &self.plugins, "plugin", name)?;
        make(settings_or_empty_object(settings))
            .map_err(|error| CompileError::new(format!("admission/{name}"), error.to_string()))
    }

    pub(crate) fn build_behavior(&self, name: &str, settings: Json) -> Result<Box<dyn Behavior>, CompileError> {
        let make = find_native("behavior", &self.behaviors, "behavior", name)?;
        make(settings_or_empty_object(settings))
            .map_err(|error| CompileError::new(format!("behavior/{name}"), error.to_string()))
    }
}

fn settings_or_empty_object(settings: Json) -> Json {
    if settings.is_null() { serde_json::json!({}) } else { settings }
}

fn find_native<T: Copy>(at: &str, among: &NamedFunctions<T>, what: &str, name: &str) -> Result<T, CompileError> {
    let found = among.iter().find(|(known, _)| *known == name).map(|(_, function)| *function);
    found.ok_or_else(|| CompileError::new(at, format!("no native {what} is called {name:?}")))
}
