"""Goal: a mistake in a Kubernetes configuration file is reported with its line and its field."""

import pytest
from knarr.files import kube_file
from knarr.files.kube_file import KubeFileError, MapOf, OneOf, Required, Unsupported

HEAD = "apiVersion: example.com/v1\nkind: Sample\n"
SHAPE = {
    "items": [{"name": Required(str), "count": int, "mode": OneOf("a", "b"), "old": Unsupported("use mode")}],
    "labels": MapOf(str),
    "enabled": bool,
    "free": object,
}


def read(tmp_path, text):
    (tmp_path / "f.yaml").write_text(text)
    return kube_file.read(str(tmp_path / "f.yaml"), "Sample", ("example.com/v1",), SHAPE)


def test_null_fields_count_as_absent(tmp_path):
    file = read(tmp_path, HEAD + "items:\n- {name: x, count: null}\nlabels:\nfree: [1, {a: b}]\n")
    assert file.value == {
        "apiVersion": "example.com/v1",
        "kind": "Sample",
        "items": [{"name": "x"}],
        "free": [1, {"a": "b"}],
    }


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", "line 1: expected a mapping with `kind: Sample`"),
        ("apiVersion: v1\nkind: Pod\nspec: {}", 'line 2: kind: must be Sample, not "Pod"'),
        ("kind: Sample\napiVersion: v1", 'line 2: apiVersion: must be example.com/v1, not "v1"'),
        (HEAD + "---\n" + HEAD, "line 4: another YAML document begins; expected one Sample"),
        (HEAD + "enabled: true\nenabled: false", "line 4: enabled is given twice"),
        (HEAD + "enabled: 'true'", 'line 3: enabled: must be true or false, not "true"'),
        (HEAD + "label: {}", "line 3: label: unknown field; did you mean labels?"),
        (HEAD + "labels:\n  a: b\n  c: 7", "line 5: labels.c: must be a string, not 7; put it in quotes"),
        (HEAD + "items: {}", "line 3: items: must be a list, not a mapping"),
        (HEAD + "items:\n- name: x\n- count: 1", "line 5: items[1].name: is required"),
        (HEAD + "items:\n- name: x\n  count: true", "line 5: items[0].count: must be a whole number, not true"),
        (HEAD + "items:\n- name: x\n  mode: c", 'line 5: items[0].mode: must be one of a, b, not "c"'),
        (HEAD + "items:\n- name: x\n  old: 1", "line 5: items[0].old: is not supported: use mode"),
    ],
)
def test_a_mistake_is_reported_with_its_line(tmp_path, text, expected):
    with pytest.raises(KubeFileError) as caught:
        read(tmp_path, text)
    assert str(caught.value) == f"{tmp_path}/f.yaml, {expected}"


def test_a_message_about_a_field_gets_its_line(tmp_path):
    file = read(tmp_path, HEAD + "items:\n- name: x\n- count: 1\n  name: z\n")
    assert str(file.located("items[1].name: is taken")) == f"{tmp_path}/f.yaml, line 6: items[1].name: is taken"


def test_a_directory_or_missing_file_is_rejected(tmp_path):
    for path, problem in ((tmp_path, "is not a regular file"), (tmp_path / "none", "cannot be read: No such file")):
        with pytest.raises(KubeFileError, match=problem):
            kube_file.read(str(path), "Sample", ("example.com/v1",), SHAPE)
