//! KubeSchedulerConfiguration: what a profile changes, and the fields that are refused.

use knarr_base::{Instant, SeededRng};
use knarr_scheduler::configuration::parse;
use knarr_scheduler::{Outcome, Scheduler};
use knarr_value::{Value, json};

const HEAD: &str = "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n";

fn value(text: &str) -> Value {
    json::parse(text.as_bytes()).expect("test JSON").value
}

/// Returns the node chosen for a pod that requests 1 cpu. Node `full` has 2 of 4 cpus free, `empty` has all 4 free,
/// and `large` has 8 free but is tainted.
fn chosen(configuration: &str) -> String {
    let options = parse(format!("{HEAD}{configuration}").as_bytes()).expect("a valid configuration");
    let mut scheduler = Scheduler::new(options, Box::new(SeededRng::new(1)));
    let size = |name: &str| if name == "large" { 8 } else { 4 };
    for (name, taint) in [("empty", ""), ("full", ""), ("large", r#"{"key":"k","effect":"NoSchedule"}"#)] {
        scheduler.put_node(&value(&format!(
            r#"{{"metadata":{{"name":"{name}"}},"spec":{{"taints":[{taint}]}},
                "status":{{"allocatable":{{"cpu":"{0}","memory":"{0}Gi","pods":"9"}}}}}}"#,
            size(name)
        )));
    }
    let pod = |name: &str, node: &str| {
        value(&format!(
            r#"{{"metadata":{{"name":"{name}","namespace":"ns","uid":"{name}"}},"spec":{{{node}"schedulerName":"mine",
                "containers":[{{"name":"c","resources":{{"requests":{{"cpu":"1","memory":"1Gi"}}}}}}]}}}}"#
        ))
    };
    scheduler.put_pod(&pod("a", r#""nodeName":"full","#));
    scheduler.put_pod(&pod("b", r#""nodeName":"full","#));
    scheduler.put_pod(&pod("new", ""));
    match scheduler.schedule(Instant(0), 1).pop() {
        Some(Outcome::Assigned(to)) => to.node.to_string(),
        other => format!("{other:?}"),
    }
}

#[test]
fn a_profile_changes_plugins_weights_and_arguments() {
    let profile = |more: &str| chosen(&format!("profiles:\n- schedulerName: mine\n{more}"));
    assert_eq!(profile(""), "empty");
    let most = "  pluginConfig: [{name: NodeResourcesFit, args: {scoringStrategy: {type: MostAllocated}}}]\n";
    assert_eq!(profile(most), "full");
    let untainted = "  plugins: {multiPoint: {disabled: [{name: TaintToleration}]}}\n";
    assert_eq!(profile(untainted), "large", "taints are ignored");
    let both = "profiles: [{schedulerName: other}, {schedulerName: mine, plugins: {score: {disabled: [{name: \"*\"}], \
                enabled: [{name: NodeResourcesFit}]}}}]";
    assert_eq!(chosen(both), "empty", "each profile has pods of its own");
    assert_eq!(chosen("profiles: [{schedulerName: other}]"), "None", "the pod belongs to another scheduler");
}

#[test]
fn every_wrong_field_is_named() {
    let problems = |text: &str| -> Vec<String> {
        parse(text.as_bytes()).expect_err("it is wrong").iter().map(ToString::to_string).collect()
    };
    // The messages are kube-scheduler's, except in the last two cases, which kube-scheduler accepts.
    let cases: [(&str, &[&str]); 17] = [
        (
            "percentageOfNodesToScore: 101",
            &["percentageOfNodesToScore: Invalid value: 101: not in valid range [0-100]"],
        ),
        ("parallelism: -1", &["parallelism: Invalid value: -1: should be an integer value greater than zero"]),
        (
            "profiles: [{plugins: {score: {enabled: [{name: Nope}]}}}]",
            &["profiles[0].plugins.score.enabled[0]: ScorePlugin \"Nope\" does not exist"],
        ),
        (
            "profiles: [{plugins: {multiPoint: {enabled: [{name: Nope}]}}}]",
            &["profiles[0].plugins.multiPoint.enabled[0]: PreFilterPlugin \"Nope\" does not exist"],
        ),
        (
            "profiles: [{plugins: {score: {enabled: [{name: NodePorts}]}}}]",
            &["profiles[0].plugins.score.enabled[0]: plugin \"NodePorts\" does not extend ScorePlugin plugin"],
        ),
        (
            "profiles: [{plugins: {score: {enabled: [{name: ImageLocality, weight: -1}]}}}]",
            &[
                "profiles[0].plugins.score.enabled[0].weight: Invalid value: -1: total score of Score plugins could overflow",
            ],
        ),
        ("profiles: [{schedulerName: x}, {schedulerName: x}]", &["profiles[1].schedulerName: Duplicate value: \"x\""]),
        ("profiles: [{schedulerName: x}, {}]", &["profiles[1].schedulerName: Required value"]),
        (
            "profiles: [{pluginConfig: [{name: InterPodAffinity, args: {hardPodAffinityWeight: 101}}]}]",
            &[
                "profiles[0].pluginConfig[0].args.hardPodAffinityWeight: Invalid value: 101: not in valid range [0, 100]",
            ],
        ),
        (
            "profiles: [{pluginConfig: [{name: PodTopologySpread, args: {defaultingType: Foo}}]}]",
            &[
                "profiles[0].pluginConfig[0].args.defaultingType: Unsupported value: \"Foo\": supported values: \"System\", \"List\"",
            ],
        ),
        (
            "profiles: [{pluginConfig: [{name: PodTopologySpread, args: {defaultingType: List, defaultConstraints: \
             [{maxSkew: 0, topologyKey: \"\", whenUnsatisfiable: Nope}]}}]}]",
            &[
                "profiles[0].pluginConfig[0].args.defaultConstraints[0].topologyKey: Required value: can not be empty",
                "profiles[0].pluginConfig[0].args.defaultConstraints[0].maxSkew: Invalid value: 0: not in valid range (0, inf)",
                "profiles[0].pluginConfig[0].args.defaultConstraints[0].whenUnsatisfiable: Unsupported value: \"Nope\": \
                 supported values: \"DoNotSchedule\", \"ScheduleAnyway\"",
            ],
        ),
        (
            "profiles: [{pluginConfig: [{name: PodTopologySpread, args: {defaultConstraints: \
             [{maxSkew: 1, topologyKey: z, whenUnsatisfiable: DoNotSchedule}]}}]}]",
            &[
                "profiles[0].pluginConfig[0].args.defaultingType: Invalid value: \"System\": when .defaultConstraints are not empty",
            ],
        ),
        (
            "profiles: [{pluginConfig: [{name: NodeResourcesFit, args: {scoringStrategy: {type: Foo}}}]}]",
            &["profiles[0].pluginConfig[0].args.scoringStrategy.type: Unsupported value: \"Foo\": supported values: \
               \"LeastAllocated\", \"MostAllocated\", \"RequestedToCapacityRatio\""],
        ),
        (
            "profiles: [{pluginConfig: [{name: NodeResourcesFit, args: {scoringStrategy: {resources: \
             [{name: cpu, weight: 101}]}}}]}]",
            &["profiles[0].pluginConfig[0].args.scoringStrategy.resources[0].weight: Invalid value: 101: \
               resource weight of cpu not in valid range (0, 100]"],
        ),
        (
            "profiles: [{pluginConfig: [{name: DefaultPreemption, args: {minCandidateNodesPercentage: 0, \
             minCandidateNodesAbsolute: 0}}]}]",
            &[
                "profiles[0].pluginConfig[0].args.minCandidateNodesPercentage: Invalid value: 0: cannot be zero at the \
                 same time as minCandidateNodesAbsolute",
                "profiles[0].pluginConfig[0].args.minCandidateNodesAbsolute: Invalid value: 0: cannot be zero at the \
                 same time as minCandidateNodesPercentage",
            ],
        ),
        ("extenders: []", &["extenders: this field is unknown, or knarr does not support it"]),
        (
            "profiles: [{plugins: {multiPoint: {disabled: [{name: DefaultBinder}]}}}]",
            &["profiles[0].plugins.multiPoint.disabled[0]: knarr cannot disable the plugin \"DefaultBinder\""],
        ),
    ];
    for (text, expected) in cases {
        assert_eq!(problems(&format!("{HEAD}{text}")), expected);
    }
    assert_eq!(problems("{}"), ["apiVersion: Required value", "kind: Required value"]);
    assert_eq!(problems(""), ["KubeSchedulerConfiguration: expected one document, found 0"]);
}
