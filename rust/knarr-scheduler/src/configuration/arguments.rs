//! The arguments of plugins (`pluginConfig`).

use std::time::Duration;

use knarr_value::{Value, duration};

use super::{Field, Problem, Problems};
use crate::pod::spread;
use crate::profile::{Profile, ScoringStrategy};

const PERCENT_RANGE_MESSAGE: &str = "not in valid range [0, 100]";
const NON_NEGATIVE_MESSAGE: &str = "not in valid range [0, inf)";
const BIND_TIMEOUT_MESSAGE: &str = "invalid BindTimeoutSeconds, should not be a negative value";
const POSITIVE_MESSAGE: &str = "not in valid range (0, inf)";

/// Applies one item of `pluginConfig` to the profile.
pub fn read_plugin_config(item: &Field<'_>, profile: &mut Profile, problems: &mut Problems) {
    let fields = item.read_known_fields(&["name", "args"], problems);
    let name = fields.iter().find(|field| field.has_name("name")).map_or("", |name| name.read_string(problems));
    let Some(args) = fields.iter().find(|field| field.has_name("args")) else { return };
    let with_type = |known: &[&'static str]| [known, &["apiVersion", "kind"]].concat();
    match name {
        "InterPodAffinity" => {
            let known = with_type(&["hardPodAffinityWeight", "ignorePreferredTermsOfExistingPods"]);
            for field in args.read_known_fields(&known, problems) {
                if field.has_name("hardPodAffinityWeight") {
                    profile.settings.hard_affinity_weight = field.read_integer(0, 100, PERCENT_RANGE_MESSAGE, problems);
                } else if field.has_name("ignorePreferredTermsOfExistingPods") {
                    profile.settings.ignore_preferences_of_others = field.read_bool(problems);
                }
            }
        }
        "DynamicResources" => read_device_args(args, profile, problems),
        "PodTopologySpread" => read_spread_args(args, profile, problems),
        "NodeResourcesFit" => {
            for field in args.read_known_fields(&with_type(&["scoringStrategy"]), problems) {
                if field.has_name("scoringStrategy") {
                    profile.fit = read_scoring_strategy(&field, problems);
                }
            }
        }
        "VolumeBinding" => {
            for field in args.read_known_fields(&with_type(&["bindTimeoutSeconds", "shape"]), problems) {
                if field.has_name("bindTimeoutSeconds") {
                    profile.bind_timeout_seconds =
                        field.read_integer(0, i64::from(i32::MAX), BIND_TIMEOUT_MESSAGE, problems) as u64;
                } else if field.has_name("shape") {
                    let shape = read_shape(&field, problems);
                    if !shape.is_empty() {
                        profile.storage_shape = shape;
                    }
                }
            }
        }
        "DefaultPreemption" => {
            let known = with_type(&["minCandidateNodesPercentage", "minCandidateNodesAbsolute"]);
            for field in args.read_known_fields(&known, problems) {
                if field.has_name("minCandidateNodesPercentage") {
                    profile.candidates_percent = field.read_integer(0, 100, PERCENT_RANGE_MESSAGE, problems) as usize;
                } else if field.has_name("minCandidateNodesAbsolute") {
                    profile.candidates_min =
                        field.read_integer(0, i64::from(i32::MAX), NON_NEGATIVE_MESSAGE, problems) as usize;
                }
            }
            if profile.candidates_percent == 0 && profile.candidates_min == 0 {
                let names = ["minCandidateNodesPercentage", "minCandidateNodesAbsolute"];
                for (name, other) in [(names[0], names[1]), (names[1], names[0])] {
                    let message = format!("Invalid value: 0: cannot be zero at the same time as {other}");
                    problems.push(Problem { field: format!("{}.{name}", args.path), message });
                }
            }
        }
        _ => item.report(problems, format!("Invalid value: {name:?}: knarr supports no arguments for this plugin")),
    }
}

/// Reads points of (utilization, score), and scales the scores from 0..10 to 0..100.
fn read_shape(shape: &Field<'_>, problems: &mut Problems) -> Vec<(i64, i64)> {
    let mut points: Vec<(i64, i64)> = Vec::new();
    for item in shape.read_items(problems) {
        let (mut utilization, mut score) = (0, 0);
        for field in item.read_known_fields(&["utilization", "score"], problems) {
            if field.has_name("score") {
                score = 10 * field.read_integer(0, 10, "not in valid range [0, 10]", problems);
            } else {
                utilization = field.read_integer(0, 100, PERCENT_RANGE_MESSAGE, problems);
            }
        }
        if points.last().is_some_and(|(previous, _)| *previous >= utilization) {
            let message = format!("Invalid value: {utilization}: values must be sorted in increasing order");
            problems.push(Problem { field: format!("{}.utilization", item.path), message });
        }
        points.push((utilization, score));
    }
    points
}

fn read_device_args(args: &Field<'_>, profile: &mut Profile, problems: &mut Problems) {
    for field in args.read_known_fields(&["bindingTimeout", "filterTimeout", "apiVersion", "kind"], problems) {
        if field.has_name("filterTimeout") {
            field.report(problems, "knarr limits the search for devices by steps, not by time");
        } else if field.has_name("bindingTimeout") {
            match duration::parse(field.read_string(problems)) {
                Ok(nanos @ 1_000_000_000..) => profile.device_binding_timeout = Duration::from_nanos(nanos as u64),
                Ok(_) => field.report_invalid(problems, "must be at least 1 second"),
                Err(why) => field.report_invalid(problems, &why),
            }
        }
    }
}

fn read_spread_args(args: &Field<'_>, profile: &mut Profile, problems: &mut Problems) {
    let fields = args.read_known_fields(&["defaultConstraints", "defaultingType", "apiVersion", "kind"], problems);
    let find = |name: &str| fields.iter().find(|field| field.has_name(name));
    let listed = match find("defaultingType") {
        Some(field) => match field.read_choice(&["System", "List"], problems) {
            Some(position) => position == 1,
            None => return,
        },
        // kube-scheduler defaults to System, which does not allow `defaultConstraints`.
        None => false,
    };
    let constraints =
        find("defaultConstraints").map(|field| field.read_items(problems)).filter(|list| !list.is_empty());
    match (constraints, listed) {
        (Some(_), false) => {
            let message = r#"Invalid value: "System": when .defaultConstraints are not empty"#.into();
            problems.push(Problem { field: format!("{}.defaultingType", args.path), message });
        }
        (None, false) => {}
        (constraints, true) => {
            let items = constraints.unwrap_or_default();
            items.iter().for_each(|item| check_constraint(item, problems));
            let spec = Value::List(items.iter().map(|item| item.value.clone()).collect());
            let spec = knarr_value::value!({ "topologySpreadConstraints": (spec) });
            profile.settings.default_constraints = spread::parse_constraints(&spec, &[]);
            profile.settings.system_defaults = false;
        }
    }
}

fn check_constraint(item: &Field<'_>, problems: &mut Problems) {
    let fields = item.read_known_fields(&["maxSkew", "topologyKey", "whenUnsatisfiable"], problems);
    let mut field = |name: &str, missing: &str| {
        let found = fields.iter().find(|field| field.has_name(name) && field.value.as_str() != Some(""));
        if found.is_none() {
            problems.push(Problem { field: format!("{}.{name}", item.path), message: missing.into() });
        }
        found
    };
    let skew = field("maxSkew", "Invalid value: 0: not in valid range (0, inf)");
    field("topologyKey", "Required value: can not be empty");
    let action = field("whenUnsatisfiable", "Required value: can not be empty");
    if let Some(skew) = skew {
        skew.read_integer(1, i64::from(i32::MAX), POSITIVE_MESSAGE, problems);
    }
    if let Some(action) = action {
        action.read_choice(&["DoNotSchedule", "ScheduleAnyway"], problems);
    }
}

fn read_scoring_strategy(strategy: &Field<'_>, problems: &mut Problems) -> ScoringStrategy {
    let mut fit = ScoringStrategy::default();
    for field in strategy.read_known_fields(&["type", "resources"], problems) {
        if field.has_name("type") {
            match field.read_choice(&["LeastAllocated", "MostAllocated", "RequestedToCapacityRatio"], problems) {
                Some(2) => field.report(problems, "knarr supports LeastAllocated and MostAllocated"),
                position => fit.most = position == Some(1),
            }
            continue;
        }
        (fit.cpu, fit.memory) = (0, 0);
        for resource in field.read_items(problems) {
            let fields = resource.read_known_fields(&["name", "weight"], problems);
            let name = resource.value.str_at(&["name"]);
            let why = format!("resource weight of {name} not in valid range (0, 100]");
            let weight = fields.iter().find(|field| field.has_name("weight"));
            let weight = weight.map_or(1, |weight| weight.read_integer(1, 100, &why, problems));
            match name {
                "cpu" => fit.cpu = weight,
                "memory" => fit.memory = weight,
                _ => resource.report_invalid(problems, "knarr scores by cpu and memory only"),
            }
        }
    }
    fit
}
