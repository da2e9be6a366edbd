"""Goal: under the name knarr, an error of `apply` is followed by the file, the line, the field and a cure; under the
name kubectl, by nothing. Method: manifests with one slip each, against a control plane."""

import io
import json
import sys
from pathlib import Path

import pytest
from knarr import kubectl
from knarr.client.kubeconfig_file import ConfigError, read
from knarr.files.documents import documents
from knarr.files.own_files import syntax_trees
from knarr.manifests.reader import read_manifests

from tests.support.polling import eventually

DEPLOYMENT = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME}
spec:
  replicas: 0
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: web
          image: web:1
"""
CONTAINER = "spec.template.spec.containers[0]"
MAP = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n"
JOB = """\
apiVersion: batch/v1
kind: Job
metadata: {name: migrate}
spec:
  suspend: true
  template: {spec: {restartPolicy: Never, containers: [{name: a, image: "web:1"}]}}
"""


@pytest.fixture
def run(knarr_cluster, tmp_path, monkeypatch, capsys):
    """Runs a command on a file with this text, and returns the lines of standard error."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KUBECONFIG", str(knarr_cluster.kubeconfig))

    def run(text, command="apply -f a.yaml", program="knarr"):
        Path("a.yaml").write_bytes(text.encode())
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(text.encode())))
        kubectl.main(command.split(), program)
        return capsys.readouterr().err.splitlines()

    return run


def hints(lines):
    return [line.removeprefix("hint: ") for line in lines if line.startswith("hint: ")]


@pytest.mark.parametrize(
    ("slip", "field", "cure"),
    [
        ("resources: {limits: {memory: 512MB}}", "resources.limits.memory", "512MB is not a quantity; write 512Mi"),
        ("resources: {limits: {cpu: half}}", "resources.limits.cpu", "such as 0.5"),
        ("env: [{name: A, value: 8000}]", "env[0].value", "put it in quotes"),
        ("env: {A: b}", "env", "must be a list, not a mapping; write each variable"),
        ("env: [A=b]", "env[0]", "write each variable"),
        ('ports: ["80:8000"]', "ports[0]", "- containerPort: 8000"),
        ('ports: [{containerPort: "80"}]', "ports[0].containerPort", "remove the quotes"),
        ("ports: [{containerPort: 80, target: 1}]", "ports[0].target", "a key of Compose: use containerPort"),
        ("ports: [{containerPort: 80000}]", "ports[0].containerPort", "must be between 1 and 65535"),
        ("command: python app.py", "command", "each word as an item"),
        ("readinessProbe: {periodSeconds: 5s}", "readinessProbe.periodSeconds", "without a unit"),
        ("environment: {A: b}", "environment", "a key of Compose: use the container's `env`"),
        ("working_dir: /app", "working_dir", "did you mean workingDir?"),
        ("livenesProbe: {}", "livenesProbe", "did you mean livenessProbe?"),
        ("replicas: 2", "replicas", "it belongs in spec"),
        ("limits: {cpu: 1}", "limits", f"it belongs in {CONTAINER}.resources"),
        ("imagePullPolicy: always", "imagePullPolicy", "write Always"),
        ("volumeMounts: [{name: a, mountPath: /a}]", "volumeMounts[0].name", "define it in the pod's `volumes`"),
        ("volumes: [{name: a, emptyDir: {}}]", "volumes", "indent it less: it belongs in spec.template.spec"),
        ("volumes: [a:/a]", "volumes", "a key of Compose"),
        ("env: [{name: A}, {value: b}]", "env[1].name", "remove the second `-`"),
        ("env: [{value: a}]", "env[0].name", "is missing"),
    ],
)
def test_a_slip_in_a_container_is_named_on_creation_and_on_a_change(run, slip, field, cure):
    run(DEPLOYMENT.replace("NAME", "old"))
    for name in ("new", "old"):
        (hint,) = hints(run(f"{DEPLOYMENT.replace('NAME', name)}          {slip}\n"))
        assert hint.startswith(f"a.yaml, line 13: {CONTAINER}.{field}: ") and cure in hint


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        (f"---\n{MAP}---\n{MAP}data:\n  b: 1\n", "line 10: data.b: must be a string, not a number"),
        (f"{MAP}data: {{a: 1}}\n---\nb: [\n", "line 4: data.a: must be a string"),
        (f"{MAP}---\na: b\nc: d: e\n", "line 6: mapping values are not allowed in this context; check the indent"),
        (f"{MAP}data: {{a: b}}\n{MAP}spec: {{}}\n", "line 5: a second object begins here"),
        (f"{MAP}---\n- a\n", "line 5: expected an object"),
        (
            "apiVersion: v1\nkind: ConfigMapList\nitems:\n- metadata: {name: a}\n- metadata: {name: B}\n",
            "line 5: metadata.name: use lower-case letters, digits and `-`, such as b",
        ),
        (
            json.dumps(next(documents(MAP))) + "\n" + json.dumps(next(documents(f"{MAP}date: 1")), indent="\t"),
            "line 8: date: unknown field; did you mean data?",
        ),
        (MAP.replace("apiVersion", "apiversion"), "line 1: apiversion: unknown field; did you mean apiVersion?"),
        (MAP.replace("kind: ConfigMap\n", ""), "line 1: kind: is missing"),
        (MAP.replace("ConfigMap", "ConfigMpa"), "line 2: kind: did you mean ConfigMap?"),
        (MAP.replace("ConfigMap", "Deployment"), "line 1: apiVersion: write apps/v1 for a Deployment"),
        (MAP.replace("v1", "example.com/v1"), "line 2: kind: the cluster has no ConfigMap of example.com/v1"),
        (MAP.replace("{name: a}", "\nname: a"), "line 3: metadata.name: is missing"),
        (MAP.replace("a}", "a, labels: {v: 1}}"), "line 3: metadata.labels.v: must be a string"),
        (MAP.replace("a}", "a, namespace: shop}"), "line 3: metadata.namespace: the namespace shop does not exist"),
        (MAP.replace("{name: a}", "\n  name: a\n  labels:\n    k: a b"), "line 6: metadata.labels: use letters"),
        (MAP.replace("ConfigMap", "Secret") + "data: {a: hunter2}", "line 4: data.a: must be base64; put plain"),
        (f"{MAP}data:\n  a: *hunter2\n", "line 5: unknown anchor; put a value that begins with * or & in quotes"),
        (f"{MAP}data:\n  a: * * * * *\n", "line 5: did not find expected alphabetic or numeric character; put a"),
        (
            "apiVersion: helm.cattle.io/v1\nkind: HelmChart\nmetadata: {name: a}",
            "line 2: kind: HelmChart is a kind of k3s",
        ),
        (
            "apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {name: a}\n"
            "spec: {defaultBackend: {servicePort: 1}}",
            "line 4: spec.defaultBackend.servicePort: unknown field; did you mean service.port.number?",
        ),
        (
            DEPLOYMENT.replace("NAME", "mode")
            + "      volumes: [{name: a, secret: {secretName: a, defaultMode: 644}}]",
            "line 13: spec.template.spec.volumes[0].secret.defaultMode: write the mode with a leading zero",
        ),
        (MAP.replace(" {name: a}", "\n\xa0\xa0name: a"), "line 4: the indentation has a no-break space"),
    ],
)
def test_the_line_is_found_in_any_kind_of_file(run, text, hint):
    said = run(text)
    assert any(each.startswith(f"a.yaml, {hint}") for each in hints(said)) and "hunter2" not in "".join(hints(said))
    plain = run(text, program="kubectl")
    assert not hints(plain) and plain == said[: len(plain)]


@pytest.mark.parametrize("command", ["create", "replace", "replace --force", "apply --server-side"])
def test_other_commands_and_standard_input_get_hints(run, command):
    run(MAP)
    (hint,) = hints(run(f"{MAP}data: {{a: 1}}", f"{command} -f -"))
    assert hint == "standard input, line 4: data.a: must be a string, not a number; put it in quotes"


def test_an_empty_item_of_a_list_is_named(run):
    text = DEPLOYMENT.replace("NAME", "empty")
    run(text)
    assert hints(run(f"{text}        -\n"))[0].endswith("containers[1]: this item is empty; remove its `-`")


@pytest.mark.parametrize(
    ("name", "live", "written", "is_live"),
    [
        ("probe", "readinessProbe: {tcpSocket: {port: 1}}", "readinessProbe: {httpGet: {port: 1}}", True),
        ("back", "readinessProbe: {httpGet: {port: 1}}", "readinessProbe: {tcpSocket: {port: 1}}", True),
        ("env", "env: [{name: A, value: b}]", "env: [{name: A, valueFrom: {secretKeyRef: {name: a, key: b}}}]", True),
        ("both", "", "readinessProbe: {httpGet: {port: 1}, tcpSocket: {port: 1}}", False),
    ],
)
def test_a_conflict_with_the_object_in_the_cluster_is_told_from_one_in_the_file(run, name, live, written, is_live):
    text = DEPLOYMENT.replace("NAME", f"rival-{name}")
    run(f"{text}          {live}\n", "create -f a.yaml")
    (hint,) = hints(run(f"{text}          {written}\n"))
    assert ("only the object in the cluster has" in hint) == is_live


def test_a_second_dash_is_named_when_the_lists_cannot_be_merged(run):
    text = DEPLOYMENT.replace("NAME", "dash")
    run(f"{text}          env: [{{name: A}}]\n")
    (hint,) = hints(run(f"{text}          env: [{{name: A}}, {{value: b}}]\n"))
    assert hint.endswith("remove the second `-`")


def test_a_comment_ends_at_a_carriage_return():
    assert list(documents("# note\ra: b\r")) == [{"a": "b"}]


def test_an_unknown_field_is_not_blamed_if_it_is_ignored(run):
    (hint,) = hints(run(f"{MAP}other: 1\ndata: {{a: 1}}", "apply --validate=false -f a.yaml"))
    assert "data.a" in hint


def test_the_second_release_of_a_job_gets_a_command_that_helps(run, knarr_cluster):
    run(JOB)
    second = JOB.replace("web:1", "web:2")
    flag = f"--kubeconfig={knarr_cluster.kubeconfig}"
    (hint,) = hints(run(second, f"apply -f a.yaml {flag}"))
    assert hint.startswith("a.yaml, line 6: spec.template.spec: a Job cannot be changed") and hint.endswith(flag)
    assert run("", hint.partition("first run: knarr ")[2]) == [] and run(second) == []


def test_a_custom_kind_gets_suggestions_from_its_schema(run):
    spec = {"type": "object", "properties": {"size": {"type": "integer"}}}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    definition = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "webs.hints.test"},
        "spec": {
            "group": "hints.test",
            "scope": "Namespaced",
            "names": {"kind": "Web", "plural": "webs"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }
    run(json.dumps(definition))
    web = "apiVersion: hints.test/v1\nkind: Web\nmetadata: {name: a}\nspec:\n  "
    eventually(lambda: hints(run(f"{web}sise: 1")) == ["a.yaml, line 5: spec.sise: unknown field; did you mean size?"])
    assert hints(run(f"{web}size: big"))[0].startswith("a.yaml, line 5: spec.size: ")


def test_a_compose_file_leads_to_knarr_compose(run):
    text = "services:\n  web: {build: .}\n"
    assert hints(run(text))[0].startswith("run it with `knarr compose -f a.yaml up`")
    (error,) = run(text, program="kubectl")
    assert error.startswith('error: error validating "a.yaml": error validating data: [apiVersion not set, kind not')


@pytest.mark.parametrize("kind", ["configmap", "secret generic"])
def test_an_env_file_warns_of_what_compose_reads_otherwise(run, kind):
    text = "A=\"two words\"\nB=0 # off\nC=a#b'c\n# note\nD='x'\nE=a \nF=${A}\n"
    command = f"create {kind} a --from-env-file=a.yaml --dry-run=client"
    warnings = [line.split(",")[1] for line in run(text, command)]
    assert warnings == [
        " line 1: the value of A keeps its quotes",
        " line 2: the value of B includes the comment after it",
        " line 5: the value of D keeps its quotes",
        " line 6: the value of E keeps the spaces around it",
        " line 7: the value of F keeps ${...} as it is",
    ]
    assert run(text, command, "kubectl") == []


@pytest.mark.parametrize("reader", [documents, syntax_trees, read_manifests])
@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a:\n\xa0\xa0b: c\n", "line 2: the indentation has a no-break space"),
        ("a:\n  b: c\n \xa0d: e\n", "line 3: the indentation has a no-break space"),
        ("a:\n\xa0 - b\nc: d\n", "line 2: the indentation has a no-break space"),
        ("a:\n  -\xa0b\n", "line 2: the indentation has a no-break space"),
        ("a: b\n---\nc:\n\u2003d: e\n", "line 4: the indentation has an em space"),
        ('{\n\xa0"a": 1\n}\n', "line 2: the indentation has a no-break space"),
        ("a:\n  b:\xa0c\n", "line 2: a no-break space follows the colon"),
    ],
)
def test_a_space_that_yaml_takes_for_a_letter_is_named(reader, text, message):
    with pytest.raises(ValueError, match=message):
        list(reader(text.encode()))


@pytest.mark.parametrize("text", ["a: |\n  \xa0b: c\n", 'a: "b\n  \xa0c"\n', "a: b\xa0c # \xa0\n", "a:\n- \xa0b\n"])
def test_a_no_break_space_in_a_string_is_kept(text):
    assert "\\xa0" in str(list(documents(text)))


def test_another_syntax_error_is_not_blamed_on_a_space_in_a_string():
    with pytest.raises(ValueError, match="line 3: mapping values"):
        list(documents("a: |\n  \xa0b\nc: d: e\n"))


def test_a_kubeconfig_with_no_break_spaces_says_so(tmp_path):
    (tmp_path / "config").write_bytes("clusters:\n- name: a\n\xa0\xa0cluster: {}\n".encode())
    with pytest.raises(ConfigError, match="line 3: the indentation has a no-break space"):
        read(tmp_path / "config")
