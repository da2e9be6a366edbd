//! KubeSchedulerConfiguration: profiles, weights and arguments of plugins.
//!
//! Unsupported settings are rejected with their field path, never ignored. Errors that kube-scheduler also reports use
//! its wording. Source: `pkg/scheduler/apis/config` and `framework/runtime`, version v1.

mod arguments;

use knarr_value::{Str, Value, yaml};

use crate::problem::Problem;
use crate::profile::{PLUGINS, Plugin, Profile};
use crate::scheduler::Options;

/// Maximum plugin weight, chosen so that two weighted scores of 100 fit into 32 bits.
const WEIGHT_MAX: i64 = 10_000_000;
const PERCENT_RANGE_MESSAGE: &str = "not in valid range [0-100]";
const API_VERSION: &str = "kubescheduler.config.k8s.io/v1";
const KIND: &str = "KubeSchedulerConfiguration";

/// A configuration value and its path, for error messages.
struct Field<'v> {
    path: String,
    value: &'v Value,
}

type Problems = Vec<Problem>;

impl<'v> Field<'v> {
    fn report(&self, problems: &mut Problems, message: impl Into<String>) {
        problems.push(Problem { field: self.path.clone(), message: message.into() });
    }

    fn report_invalid(&self, problems: &mut Problems, why: &str) {
        self.report(problems, format!("Invalid value: {}: {why}", self.value));
    }

    /// Returns the `known` fields of an object, and reports all others as problems.
    fn read_known_fields(&self, known: &[&str], problems: &mut Problems) -> Vec<Field<'v>> {
        let Some(map) = self.value.as_map() else {
            self.report_invalid(problems, "must be an object");
            return Vec::new();
        };
        let mut found = Vec::new();
        for (name, value) in map.iter().filter(|(_, value)| !value.is_null()) {
            let path = if self.path.is_empty() { name.to_string() } else { format!("{}.{name}", self.path) };
            let field = Field { path, value };
            if known.contains(&name.as_str()) {
                found.push(field);
            } else {
                field.report(problems, "this field is unknown, or knarr does not support it");
            }
        }
        found
    }

    fn read_items(&self, problems: &mut Problems) -> Vec<Field<'v>> {
        let Some(items) = self.value.as_list() else {
            self.report_invalid(problems, "must be a list");
            return Vec::new();
        };
        let one = |(index, value): (usize, &'v Value)| Field { path: format!("{}[{index}]", self.path), value };
        items.iter().enumerate().map(one).collect()
    }

    fn has_name(&self, name: &str) -> bool {
        self.path.rsplit('.').next() == Some(name)
    }

    fn read_string(&self, problems: &mut Problems) -> &'v str {
        self.value.as_str().unwrap_or_else(|| {
            self.report_invalid(problems, "must be a string");
            ""
        })
    }

    fn read_bool(&self, problems: &mut Problems) -> bool {
        self.value.as_bool().unwrap_or_else(|| {
            self.report_invalid(problems, "must be true or false");
            false
        })
    }

    /// Reads an integer in a range. `why` is the error message if the value is out of range.
    fn read_integer(&self, from: i64, to: i64, why: &str, problems: &mut Problems) -> i64 {
        match self.value.as_i64() {
            Some(number) if (from..=to).contains(&number) => number,
            _ => {
                self.report_invalid(problems, why);
                from
            }
        }
    }

    /// Returns the index of this string in `supported`, or reports a problem.
    fn read_choice(&self, supported: &[&str], problems: &mut Problems) -> Option<usize> {
        let text = self.read_string(problems);
        let found = supported.iter().position(|each| *each == text);
        if found.is_none() {
            let all: Vec<String> = supported.iter().map(|each| format!("{each:?}")).collect();
            self.report(problems, format!("Unsupported value: {text:?}: supported values: {}", all.join(", ")));
        }
        found
    }
}

/// Reads a file in YAML or JSON. Errors: every field that is wrong or not supported.
pub fn parse(text: &[u8]) -> Result<Options, Vec<Problem>> {
    let problem = |message: String| vec![Problem { field: KIND.into(), message }];
    let documents = yaml::parse_all(text).map_err(|error| problem(error.to_string()))?;
    match &documents[..] {
        [document] => read_options(&document.value),
        _ => Err(problem(format!("expected one document, found {}", documents.len()))),
    }
}

/// Validates a parsed configuration and converts it to scheduler options.
fn read_options(object: &Value) -> Result<Options, Vec<Problem>> {
    let problems = &mut Problems::new();
    let mut profiles: Vec<Profile> = Vec::new();
    let mut percent = 0;
    let known = ["apiVersion", "kind", "parallelism", "percentageOfNodesToScore", "profiles"];
    for field in (Field { path: String::new(), value: object }).read_known_fields(&known, problems) {
        match field.path.as_str() {
            "apiVersion" if field.read_string(problems) != API_VERSION => {
                field.report_invalid(problems, &format!("must be {API_VERSION}"));
            }
            "kind" if field.read_string(problems) != KIND => field.report_invalid(problems, &format!("must be {KIND}")),
            // Validated but unused: all plugins run in one thread, and the value cannot change a decision.
            "parallelism" => {
                field.read_integer(1, i64::from(i32::MAX), "should be an integer value greater than zero", problems);
            }
            "percentageOfNodesToScore" => {
                percent = field.read_integer(0, 100, PERCENT_RANGE_MESSAGE, problems) as usize
            }
            "profiles" => {
                let items = field.read_items(problems);
                for item in &items {
                    let new = read_profile(item, items.len() == 1, problems);
                    if profiles.iter().any(|profile| profile.name == new.name) {
                        let message = format!("Duplicate value: {:?}", new.name);
                        problems.push(Problem { field: format!("{}.schedulerName", item.path), message });
                    }
                    profiles.push(new);
                }
            }
            _ => {}
        }
    }
    for required in ["apiVersion", "kind"] {
        if object.str_at(&[required]).is_empty() {
            problems.push(Problem { field: required.into(), message: "Required value".into() });
        }
    }
    if profiles.is_empty() {
        profiles.push(Profile::default());
    }
    for profile in &mut profiles {
        profile.nodes_percent = profile.nodes_percent.or(Some(percent));
    }
    if problems.is_empty() { Ok(Options { profiles }) } else { Err(std::mem::take(problems)) }
}

/// Reads a profile. `alone` means that there is no other profile, so the name is optional.
fn read_profile(field: &Field<'_>, alone: bool, problems: &mut Problems) -> Profile {
    let mut profile = Profile::default();
    if !alone && field.value.get("schedulerName").is_none() {
        profile.name = Str::default();
        problems.push(Problem { field: format!("{}.schedulerName", field.path), message: "Required value".into() });
    }
    let known = ["schedulerName", "percentageOfNodesToScore", "plugins", "pluginConfig"];
    for field in field.read_known_fields(&known, problems) {
        if field.has_name("schedulerName") {
            profile.name = Str::from(field.read_string(problems));
            if profile.name.is_empty() {
                field.report(problems, "Required value");
            }
        } else if field.has_name("percentageOfNodesToScore") {
            profile.nodes_percent = Some(field.read_integer(0, 100, PERCENT_RANGE_MESSAGE, problems) as usize);
        } else if field.has_name("plugins") {
            read_plugins(&field, &mut profile, problems);
        } else {
            for item in field.read_items(problems) {
                arguments::read_plugin_config(&item, &mut profile, problems);
            }
        }
    }
    profile
}

/// What an extension point affects.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExtensionPoint {
    All,
    Filter,
    PostFilter,
    Score,
}

/// Extension points in the order in which they apply: `multiPoint` first, because the others override it.
const EXTENSION_POINTS: [(&str, ExtensionPoint); 4] = [
    ("multiPoint", ExtensionPoint::All),
    ("filter", ExtensionPoint::Filter),
    ("postFilter", ExtensionPoint::PostFilter),
    ("score", ExtensionPoint::Score),
];

/// Default plugins that cannot be disabled here.
const MANDATORY_PLUGINS: [&str; 3] = ["PrioritySort", "SchedulingGates", "DefaultBinder"];

fn read_plugins(field: &Field<'_>, profile: &mut Profile, problems: &mut Problems) {
    let fields = field.read_known_fields(&EXTENSION_POINTS.map(|(name, _)| name), problems);
    for (name, point) in EXTENSION_POINTS {
        let Some(field) = fields.iter().find(|field| field.has_name(name)) else { continue };
        let lists = field.read_known_fields(&["enabled", "disabled"], problems);
        // Apply `disabled` first, so that a plugin can be re-enabled with another weight.
        for (list, enabled) in [("disabled", false), ("enabled", true)] {
            let items =
                lists.iter().find(|field| field.has_name(list)).map_or_default(|list| list.read_items(problems));
            for item in items {
                set_plugin(&item, point, enabled, profile, problems);
            }
        }
    }
}

fn set_plugin(item: &Field<'_>, point: ExtensionPoint, enabled: bool, profile: &mut Profile, problems: &mut Problems) {
    let (mut name, mut weight) = ("", None);
    for field in item.read_known_fields(&["name", "weight"], problems) {
        if field.has_name("name") {
            name = field.read_string(problems);
        } else {
            let number = field.read_integer(0, WEIGHT_MAX, "total score of Score plugins could overflow", problems);
            weight = Some(number).filter(|weight| *weight > 0);
        }
    }
    let chosen: Vec<Plugin> = PLUGINS
        .iter()
        .filter(|(_, each, _)| *each == name || (name == "*" && !enabled))
        .map(|(plugin, ..)| *plugin)
        .collect();
    // As in kube-scheduler, a plugin that does not exist may be disabled.
    if MANDATORY_PLUGINS.contains(&name) && !enabled {
        item.report(problems, format!("knarr cannot disable the plugin {name:?}"));
    } else if chosen.is_empty() && enabled && !(MANDATORY_PLUGINS.contains(&name) && point == ExtensionPoint::All) {
        item.report(problems, format!("{} {name:?} does not exist", plugin_interface_name(item)));
    }
    for plugin in chosen {
        let (_, _, default) = PLUGINS[plugin as usize];
        let scores = default > 0;
        if enabled && point == ExtensionPoint::Score && !scores {
            item.report(problems, format!("plugin {name:?} does not extend {} plugin", plugin_interface_name(item)));
        }
        let covers = |other: ExtensionPoint| point == other || point == ExtensionPoint::All;
        if plugin == Plugin::DynamicResources && covers(ExtensionPoint::PostFilter) {
            profile.deallocates = enabled;
        }
        if covers(ExtensionPoint::Filter) || plugin == Plugin::DefaultPreemption && covers(ExtensionPoint::PostFilter) {
            profile.enable(plugin, enabled);
        }
        if covers(ExtensionPoint::Score) && scores {
            profile.set_weight(plugin, if enabled { weight.unwrap_or(1) } else { 0 });
        }
    }
}

/// The name of the plugin interface in kube-scheduler's errors. For `multiPoint`, that is PreFilterPlugin.
fn plugin_interface_name(item: &Field<'_>) -> &'static str {
    let of = |point: &str| item.path.contains(&format!(".plugins.{point}."));
    match () {
        () if of("score") => "ScorePlugin",
        () if of("filter") => "FilterPlugin",
        () if of("postFilter") => "PostFilterPlugin",
        () => "PreFilterPlugin",
    }
}
