"""Goal: a scenario is either valid or refused before anything is sent. Method: the included scenarios, those in the
manual, and invalid ones with the expected message."""

import re
from pathlib import Path

import pytest
from knarr.cluster.refusal import Refusal
from knarr.conventions.load_runs import LABEL
from knarr.load.placement import with_run_label
from knarr.load.scenario import Create, List, Together, Watch, included_scenarios, load_scenario, parse

MANUAL = Path(__file__).parents[3] / "docs" / "guides" / "load.md"
MAP = "object: {apiVersion: v1, kind: ConfigMap, metadata: {name: a}}"


def test_shipped_scenarios_are_valid_and_described() -> None:
    assert included_scenarios() == [
        "churn",
        "density",
        "failover",
        "list-storm",
        "operator",
        "rollout",
        "watch-storm",
        "workloads",
    ]
    for name in included_scenarios():
        scenario = load_scenario(name, {})
        assert scenario.steps or scenario.script
        assert f"| `{name}` |" in MANUAL.read_text()


def test_the_manuals_example_is_valid() -> None:
    [example] = re.findall(r"```yaml\n(.*?)```", MANUAL.read_text(), re.S)
    assert [step.word for step in parse(example.encode(), "x", {}).steps] == [
        "create", "wait", "rollout", "wait", "list",
    ]  # fmt: skip


def test_flags_win_over_the_scenario_and_not_over_a_step() -> None:
    text = f"count: 7\nsteps: [{{create: {{{MAP}}}}}, {{watch: {{kind: pods, count: 3}}}}]".encode()
    create, watch = parse(text, "x", {"count": 9, "nodes": 0}).steps
    assert isinstance(create, Create) and create.count == 9 and create.rate == 50
    assert isinstance(watch, Watch) and watch.count == 3
    assert parse(text, "x", {"nodes": 4}).nodes == 4


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("steps: [{craete: {}}]", "x, line 1, step 1: there is no step 'craete'; did you mean 'create'?"),
        ("steps: [{create: {count: 1}}]", "x, line 1, step 1 (create) has no field 'object'"),
        (
            f"steps: [{{create: {{{MAP}, cuont: 1}}}}]",
            "x, line 1, step 1 (create) has no field 'cuont'; did you mean 'count'?",
        ),
        (
            f"steps: [{{create: {{{MAP}, count: 0}}}}]",
            "x, line 1, step 1 (create): 'count' is a whole number, at least 1, not 0",
        ),
        ("steps: [{delete: {of: a}}]", "x, line 1, step 1 (delete): no earlier step creates 'a'"),
        (
            f"steps: [{{create: {{{MAP}}}}}, {{rollout: {{of: a}}}}]",
            "x, line 1, step 2 (rollout): a ConfigMap cannot do that",
        ),
        ("steps: [{kill: {role: server}}]", "x, line 1, step 1 (kill) has no field 'role'"),
        ("steps: [{together: {}}]", "x, line 1, step 1 (together) is not a list of steps"),
        (
            "steps: [{together: [{fail: {nodes: 1.5}}]}]",
            "x, line 1, step 1.1 (fail): 'nodes' is a whole number, at least 0, not 1.5",
        ),
        (
            "steps: [{pause: {}}]\nnamespace: {labels: {}, uid: x}",
            "x, line 2: 'namespace' is a name in lower case, of at most 42 "
            "characters, or metadata with name, labels, annotations, not {'labels': {}, 'uid': 'x'}",
        ),
        ("steps: []\nsteps: []", "x, line 2: the key 'steps' occurs twice"),
        ("steps: {{ x }}", "x, line 1: a key must be a text: put a value that begins with `{` in quotes"),
        ("steps:\n- pause: {}\n- list:\n    kind: [a]", "x, line 4, step 2 (list): 'kind' is a text, not ['a']"),
        ("steps:\n- together: [1]", "x, line 2, step 1.1 is not a mapping with one key, the step's name"),
        (
            f"steps: [{{create: {{{MAP}}}}}, {{wait: {{of: a, until: Ready}}}}]",
            "x, line 1, step 2 (wait): 'until' is 'ready', 'bound', 'gone', 'rollout', 'condition=TYPE[=STATUS]' or "
            "'jsonpath={.PATH}[=VALUE]', not 'Ready'",
        ),
        (
            "steps: [{pause: {}}]\nlatency_limits: {start pods: soon}",
            "x, line 2: 'latency_limits' is a mapping from rows of the result, such as 'create pods', to seconds, "
            "not {'start pods': 'soon'}",
        ),
        ("steps: []", "x has no steps"),
        ("- a", "x is not a scenario"),
    ],
)
def test_wrong_scenarios_are_refused_in_one_line(text: str, message: str) -> None:
    with pytest.raises(Refusal) as refused:
        parse(text.encode(), "x", {})
    assert refused.value.message == message
    assert refused.value.hint and "\n" not in refused.value.text().removeprefix(f"error: {message}\n")


def test_a_flag_that_would_change_nothing_is_refused() -> None:
    with pytest.raises(Refusal, match="--count has no effect on churn"):
        load_scenario("churn", {"count": 3})
    with pytest.raises(Refusal, match="the command line: 'rate' is a number per second, greater than 0, not inf"):
        load_scenario("churn", {"rate": float("inf")})


def test_texts_are_what_kubernetes_makes_of_them() -> None:
    data = "{date: 2026-01-01, time: 1:30, number: 010, share: 1.5, yes: y}"
    text = f"steps: [{{create: {{object: {{apiVersion: v1, kind: ConfigMap, metadata: {{name: a}}, data: {data}}}}}}}]"
    [step] = parse(text.encode(), "x", {}).steps
    assert isinstance(step, Create)
    assert step.object["data"] == {"date": "2026-01-01", "time": "1:30", "number": 8, "share": 1.5, "true": "y"}


def test_a_scenario_may_be_written_like_a_manifest() -> None:
    [step] = parse(b"---\nrate:\t1e3\nsteps:\n- list: {kind:\tpods, duration: 1m30s}\n---\n", "x", {}).steps
    assert isinstance(step, List) and (step.rate, step.kind, step.duration) == (1000, "pods", 90)


def test_the_manuals_program_is_valid(tmp_path: Path) -> None:
    [example] = re.findall(r"```python\n(.*?)```", MANUAL.read_text(), re.S)
    (tmp_path / "own.py").write_text(example)
    assert load_scenario(str(tmp_path / "own.py"), {}).nodes == 2


def test_a_scenario_in_python_has_the_same_fields(tmp_path: Path) -> None:
    file = tmp_path / "own.py"
    file.write_text("import os\nnodes = 3\nrate = 7\nasync def steps(load):\n    pass\n")
    found = load_scenario(str(file), {"nodes": 2})
    assert found.nodes == 2 and found.script is not None
    [step] = [found.reader.step({"list": {"kind": "pods", "duration": 1}}, "x")]
    assert getattr(step, "rate", None) == 7
    for text, message in (
        ("nodes = 'x'\nasync def steps(load): pass", "'nodes' is a whole number"),
        ("def steps(load): pass", "has no steps"),
        ("1 / 0", "cannot be loaded: ZeroDivisionError"),
    ):
        file.write_text(text)
        with pytest.raises(Refusal, match=message):
            load_scenario(str(file), {})


def test_steps_can_be_done_together() -> None:
    [step] = load_scenario("failover", {}).steps
    assert isinstance(step, Together) and [each.word for each in step.steps] == ["churn", "kill"]


def test_objects_are_labelled_down_to_their_pods() -> None:
    spec = {"selector": {"matchLabels": {"app": "a-$N"}}, "template": {"spec": {"containers": []}}}
    template = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "a"}, "spec": spec}
    made = with_run_label(template, "run", hollow=True)
    assert made["metadata"] == {"name": "a", "labels": {LABEL: "run"}}
    pod = made["spec"]["template"]
    assert pod["metadata"] == {"labels": {LABEL: "run"}}
    assert pod["spec"]["nodeSelector"] == {LABEL: "run"}
    assert template["metadata"] == {"name": "a"} and "nodeSelector" not in template["spec"]["template"]["spec"]
