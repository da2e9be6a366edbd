"""Goal: knarr's own files keep their released meaning, and a mistake gets its line. Method: the same awkward YAML in
each kind of file; scenarios are also compared with PyYAML, which releases read them with."""

import itertools
import json

import pytest
import yaml
from knarr.agent.errors import AgentError
from knarr.agent.images import registries
from knarr.client.errors import InputError
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import config_file
from knarr.files.scheduler_file import create_with_config
from knarr.load.reading import parse_documents as read_scenario
from knarr.scheduler import Snapshot

WORDS = "no on y n Off yes ~ null True 0644 0x1F 0b11 0o7 08 1_000 1.0 1e3 1.5e+3 +.5 .5 -0 007 '5' !!str"
SCHEDULER = "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n"
MERGES = """
a: &a {username: a, password: a}
b: &b {username: b, password: b}
before: {username: own, <<: *a}
after: {<<: *a, username: own}
list: {<<: [*a, *b]}
twice: {<<: *a, <<: *b}
"""


@pytest.fixture
def file(tmp_path):
    return tmp_path / "file.yaml"


def test_scalars_in_a_scenario_are_those_of_pyyaml():
    short = ("".join(signs) for size in (1, 2, 3, 4) for signs in itertools.product("018._e+x", repeat=size))
    rare = [".inf", "-.Inf", "9" * 20, "{a:}", "{a:, b: 1}"]
    texts = [*WORDS.split(), *rare, *(text for text in short if not text.lstrip("+").startswith("0x_"))]
    document = "".join(f"- {text}\n" for text in texts)
    assert list(map(repr, read_scenario(document.encode())[0])) == list(map(repr, yaml.safe_load(document)))


def test_dates_and_times_in_a_scenario_are_strings():
    assert read_scenario(b"[2026-01-01, 1:30, 1:30.5]") == [["2026-01-01", "1:30", "1:30.5"]]


def test_merge_keys_in_a_scenario_are_those_of_pyyaml():
    assert read_scenario(MERGES.encode()) == [yaml.safe_load(MERGES)]


def test_a_registrys_own_key_and_the_first_merge_win(file):
    file.write_text(MERGES)
    names = {name: registry.username for name, registry in registries.read(file).items()}
    assert names == {"a": "a", "b": "b", "before": "own", "after": "own", "list": "a", "twice": "a"}


def test_values_of_the_configuration_stay_as_written(file):
    words = ["no", "on", "y", "0644", "1:30", "2026-01-01", "1.10"]
    file.write_text("max-pods: 0644\nlabels:\n" + "".join(f"  k{at}: {word}\n" for at, word in enumerate(words)))
    labels = tuple(f"k{at}={word}" for at, word in enumerate(words))
    assert config_file.read(str(file)).values == {"max_pods": 644, "labels": labels}


def test_the_schedulers_own_key_wins_and_its_connection_is_ignored_with_a_warning(file):
    file.write_text(SCHEDULER + "leaderElection: {leaderElect: no}\nparallelism: 010\n<<: {parallelism: 1}", "utf-16")
    warnings = []
    assert create_with_config(file, json.loads, warnings.append) == yaml.safe_load(SCHEDULER) | {"parallelism": 8}
    assert warnings == [f"{file}, line 3: leaderElection has no effect, because this scheduler opens no connection"]
    assert "leaderElection" in create_with_config(file, json.loads), (
        "`knarr scheduler` has a connection, and rejects it"
    )


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            "profiles:\n- plugins:\n    score:\n      enabled:\n      - name: ImageLocality\n        weight: '5'",
            r'line 8: profiles\[0\].plugins.score.enabled\[0\].weight: Invalid value: "5": must be a whole number',
        ),
        ("profiles: {}", "line 3: profiles: Invalid value: {}: must be a list"),
        ("---\na: b", "line 4: expected one KubeSchedulerConfiguration"),
        ("profiles: {{ x }}", "line 3: a key must be a text"),
    ],
)
def test_a_mistake_in_the_schedulers_configuration_names_line_and_field(file, text, message):
    file.write_text(SCHEDULER + text)
    with pytest.raises(InputError, match=f"^{file}, {message}"):
        Snapshot(configuration=file)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (b"a:\n  username: u\n  password: 123456", "line 3: a: password has the wrong type: put the text in quotes"),
        (b"a:\n  mirrors: ['https://[::1']", "line 2: a: mirror .* is not a URL"),
        ("a:\n  username:\xa0u\n  password: p".encode(), "line 2: a no-break space follows the colon"),
        (b"# hosts\n- a", "line 2: the file must map the names"),
        (b"a:\n  username: caf\xe9", "line 2: this is not UTF-8 text"),
    ],
)
def test_a_mistake_in_registries_names_line_and_field(file, text, message):
    file.write_bytes(text)
    with pytest.raises(AgentError, match=f"{file}, {message}"):
        registries.read(file)


def test_deep_nesting_is_one_line(file):
    file.write_text("labels: " + "[" * 900 + "]" * 900)
    with pytest.raises(AgentError, match="line 1: "):
        registries.read(file)
    with pytest.raises(Refusal, match="line 1: "):
        config_file.read(str(file))
