"""Goal: the manifests directory yields only files that are safe to apply, and errors name their line. Method: real
directories, and tables of texts and of the server's errors."""

import os
from types import SimpleNamespace

import pytest
from knarr.files.own_files import FileError
from knarr.manifests import directory
from knarr.manifests.reader import read_each_manifest, read_manifests

from tests.support.memory_api import api_error

HEAD = "apiVersion: v1\nkind: Pod\nmetadata:\n  name: a\n"
JSON = '{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}}\n'
POD = f"""{HEAD}  namespace: shop
  labels:
    example.com/app: web
spec:
  containers:
  - name: first
    ports: [80]
  - name: second
    image: not a quantity
    resources:
      limits:
        cpu: 500m
        pods: 1
        memory: 1GB
data:
  good: YQ==
  bad: a b
"""


@pytest.fixture
def root(tmp_path):
    before = os.umask(0o022)
    (tmp_path / "manifests").mkdir()
    yield tmp_path / "manifests"
    os.umask(before)


def touch(root, *names):
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text("text")


def test_a_scan_follows_links_once_and_skips_what_editors_leave(root):
    touch(root, "a.YAML", "b/c.json", "notes.txt", ".d.yaml", "#e.yaml", ".git/f.yaml", "../outside/g.yml")
    (root / "b/loop").symlink_to(root)
    (root / "linked").symlink_to(root.parent / "outside")
    (root / "broken.yaml").symlink_to("nowhere")
    stamps = directory.scan(root)
    assert list(stamps) == ["a.YAML", "b/c.json", "broken.yaml", "linked/g.yml"]
    assert stamps["broken.yaml"] == "No such file or directory" and directory.scan(root / "none") == {}
    (root / "a.YAML").chmod(0o600)
    assert directory.scan(root) == stamps


def test_a_directory_that_others_can_write_is_not_trusted(root):
    touch(root, "open/a.yaml", "safe/b.yaml", "../outside/c.yaml")
    (root / "open/link").symlink_to(root.parent / "outside")
    (root / "open").chmod(0o777)
    assert list(directory.scan(root)) == ["open/a.yaml", "safe/b.yaml"]
    assert directory.read_file(root, "safe/b.yaml") == b"text"
    with pytest.raises(ValueError, match="open"):
        directory.read_file(root, "open/a.yaml")


def test_what_cannot_be_a_manifest_is_listed_and_refused(root, monkeypatch):
    monkeypatch.setattr(directory, "DEPTH_MAX", 1)
    monkeypatch.setattr(directory, "FILE_BYTES_MAX", 3)
    touch(root, "a/large.yaml", "a/deep/b.yaml", "a/deep/deeper/c.yaml")
    os.mkfifo(root / "pipe.yaml")
    errors = {"a/deep": "directories deep", "a/large.yaml": "is larger than", "pipe.yaml": "not a regular file"}
    assert list(directory.scan(root)) == list(errors)
    for name, error in errors.items():
        with pytest.raises((ValueError, OSError), match=error):
            directory.read_file(root, name)
    with pytest.raises(IsADirectoryError):
        directory.read_file(root, "a")
    (name,) = directory.scan(root / "a/large.yaml")
    with pytest.raises(ValueError, match="it is not a directory"):
        directory.read_file(root / "a/large.yaml", name)


def test_only_a_file_that_is_open_for_writing_is_unfinished(root, monkeypatch):
    monkeypatch.setattr(directory, "os", SimpleNamespace(**vars(os) | {"listdir": lambda _: [str(os.getpid())]}))
    touch(root, "read", "written", "closed")
    with (root / "read").open(), (root / "written").open("a"):
        assert directory.open_for_writing(root.iterdir()) == {root / "written"}


@pytest.mark.parametrize(
    ("text", "lines", "error"),
    [
        (f"---\n---\n{HEAD}---\n{HEAD}", [3, 8], ""),
        (JSON * 2, [1, 2], ""),
        (f"kind: List\napiVersion: v1\nitems:\n- {JSON}- {JSON}", [4, 5], ""),
        (f"<<: {{a: 1}}\n<<: {{b: 1}}\n{HEAD}", [1], ""),
        (f"{HEAD}{HEAD}---\n{HEAD}", [10], "line 5: apiVersion is given twice"),
        (f"- a\n---\n{HEAD}", [3], "line 1: expected an object"),
        (HEAD.replace("name: a", "name: 7"), [], "line 4: metadata.name must be a string"),
        (HEAD.replace("name: a", "name: ''"), [], "line 4: metadata.name is missing"),
        (f"{HEAD}  namespace: true", [], "line 5: metadata.namespace must be a string"),
        (f"{HEAD}  namespace: ''", [1], ""),
    ],
)
def test_each_object_has_its_line(text, lines, error):
    manifests, errors = read_each_manifest(text.encode())
    assert [each.line for each in manifests] == lines
    assert [str(each)[: len(error)] for each in errors] == [error] * bool(error)
    if error:
        with pytest.raises(FileError, match=error):
            read_manifests(text.encode())


def test_the_servers_own_fields_are_dropped():
    (manifest,) = read_manifests(f"{HEAD}  uid: x\n  resourceVersion: '1'\n  labels: {{}}".encode())
    assert manifest.body["metadata"] == {"name": "a", "labels": {}} and manifest.key == ("", "Pod", "default", "a")


@pytest.mark.parametrize(
    ("error", "line"),
    [
        (api_error(422, causes=[{"field": "patch"}, {"field": "spec.containers[1].image"}]), 13),
        (api_error(422, causes=[{"field": "metadata.labels[example.com/app]"}]), 7),
        (api_error(422, causes=[{"field": "metadata.labels.example.com/app"}]), 7),
        (api_error(422, causes=[{"field": "spec.containers[7].image"}]), 9),
        (api_error(422, causes=[{"field": "spec.containers[0].ports[port=80]"}]), 11),
        (api_error(422, causes=[{"field": "spec.containers[1].image.tag.name"}]), 13),
        (api_error(400, 'unknown field "spec.containers[0].ports"'), 11),
        (api_error(400, 'wrong: .spec.containers[name="second",x=1].resources: no'), 14),
        (api_error(400, 'wrong: .spec.containers[name="first",ports=1].name: no'), 9),
        (api_error(400, "quantities must match"), 18),
        (api_error(400, "illegal base64"), 21),
        (api_error(404, "no such namespace"), 5),
        (api_error(500), 1),
    ],
)
def test_the_servers_error_is_placed_at_its_field(error, line):
    (manifest,) = read_manifests(POD.encode())
    assert manifest.rejection(error).line == line
