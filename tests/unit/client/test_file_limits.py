"""Goal: whatever a user names is read up to a stated limit, and a file beyond it is refused by name."""

import copy
import json
import os
import re
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from knarr import kubectl
from knarr.client.errors import InputError
from knarr.client.field_diff import field_changes
from knarr.client.kubeconfig import load_kubeconfig
from knarr.cluster.refusal import Refusal
from knarr.compose.reader import Selection, read_project
from knarr.files import limits
from knarr.files.documents import documents
from knarr.files.own_files import FileError, ValueBuilder, syntax_trees
from knarr.kits.system.bounded_read import TooLargeError, read_file
from knarr.kubectl.apply.create_patch import three_way_merge_patch
from knarr.load.report import load_result
from knarr.load.scenario import load_scenario
from knarr.sdk.objects import read_objects

ENDLESS = "/dev/zero"
HEAD = "apiVersion: example.com/v1\nkind: Thing\nmetadata: {name: a}\n"
LOCAL = "label --local a=b -o name"
CREATE = "--dry-run=client -o name"


def nested(levels, opening="[", closing="]"):
    return f"{opening * levels}1{closing * levels}"


def laughs(levels):
    lines = [f"a{level}: &a{level} [{','.join([f'*a{level - 1}'] * 10)}]" for level in range(1, levels)]
    return "\n".join(["a0: &a0 [x,x,x,x,x,x,x,x,x,x]", *lines, ""])


BEYOND_LIMITS = {
    "deep YAML": (f"a: {nested(600)}", "limit of 500 levels"),
    "one level too deep": (f"a: {nested(500)}", "limit of 500 levels"),
    "deep JSON": (nested(100_000, '{"a":', "}"), "limit of 500 levels"),
    "deep JSON in a stream": ("{}" + nested(100_000, '{"a":', "}"), "limit of 500 levels"),
    "aliases": (laughs(12), "limit of 8 MiB"),
    "aliases in many documents": ("---\n".join([laughs(5)] * 20), "limit of 8 MiB"),
}


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KUBECONFIG", "config")
    Path("config").write_text(kubeconfig())
    Path("thing.yaml").write_text(HEAD)


def kubeconfig(**user):
    return json.dumps(
        {
            "current-context": "a",
            "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
            "clusters": [{"name": "a", "cluster": {"server": "https://127.0.0.1:1"}}],
            "users": [{"name": "a", "user": user}],
        }
    )


def error_of(capsys, line):
    assert kubectl.main(line.split(), "knarr") == 1
    return capsys.readouterr().err


def pipe_with(content):
    reader, writer = os.pipe()
    os.write(writer, content)
    os.close(writer)
    return open(reader, "rb")


def test_a_file_at_the_limit_is_read_whole():
    Path("file").write_bytes(b"x" * 1024)
    assert read_file("file", 1024) == b"x" * 1024
    Path("file").write_bytes(b"x" * 1025)
    with pytest.raises(TooLargeError, match="file: it is larger than the limit of 1 KiB"):
        read_file("file", 1024)


@pytest.mark.parametrize(
    "line",
    [
        f"{LOCAL} -f FILE",
        "patch --local -f thing.yaml --patch-file FILE",
        f"create configmap a {CREATE} --from-file FILE",
        f"create secret generic a {CREATE} --from-env-file FILE",
        f"create secret tls a {CREATE} --cert FILE --key FILE",
        "label --local a=b -f thing.yaml -o go-template-file=FILE",
        "label --local a=b -f thing.yaml -o jsonpath-file=FILE",
        "get pods --kubeconfig FILE",
        "get pods --kuberc FILE",
        "get pods --certificate-authority FILE",
        "get pods --client-certificate FILE --client-key FILE",
        "config set-cluster a --embed-certs --certificate-authority FILE",
        "debug a --image a --custom FILE",
    ],
)
def test_a_command_refuses_an_endless_file(capsys, line):
    error = error_of(capsys, line.replace("FILE", ENDLESS))
    assert error.startswith("error: ") and f"{ENDLESS}: it is larger than the limit of" in error and " MiB" in error


@pytest.mark.parametrize("line", [f"{LOCAL} -f -", "set env --local -f thing.yaml -e -"])
def test_a_command_refuses_endless_input(capsys, monkeypatch, line):
    with open(ENDLESS) as endless:
        monkeypatch.setattr("sys.stdin", endless)
        assert "standard input: it is larger than the limit of" in error_of(capsys, line)


def test_an_endless_download_is_refused(capsys):
    class Endless(BaseHTTPRequestHandler):
        def do_GET(self):
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n")
            with pytest.raises(ConnectionError):
                while True:
                    self.wfile.write(bytes(1 << 20))

    with HTTPServer(("127.0.0.1", 0), Endless) as server:
        serving = threading.Thread(target=server.handle_request)
        serving.start()
        url = f"http://127.0.0.1:{server.server_port}/a.yaml"
        assert f"{url}: it is larger than the limit of 64 MiB" in error_of(capsys, f"{LOCAL} -f {url}")
        serving.join()


@pytest.mark.parametrize("field", ["tokenFile", "client-certificate", "client-key"])
def test_a_kubeconfig_cannot_name_an_endless_file(capsys, field):
    Path("config").write_text(kubeconfig(**{field: ENDLESS}))
    assert f"{ENDLESS}: it is larger than the limit of 8 MiB" in error_of(capsys, "get pods")


def test_credentials_from_pipes_are_not_read_again():
    with pipe_with(b"secret\n") as token, pipe_with(b"certificate") as certificate, pipe_with(b"key") as key:
        pipes = {"tokenFile": token, "client-certificate": certificate, "client-key": key}
        Path("config").write_text(kubeconfig(**{name: f"/dev/fd/{pipe.fileno()}" for name, pipe in pipes.items()}))
        found = load_kubeconfig()
    assert (found.token, found.token_file) == ("secret", "")
    assert (found.certificate, found.key, found.files) == (b"certificate", b"key", None)


def test_a_manifest_may_be_a_pipe(capsys):
    with pipe_with(HEAD.encode()) as pipe:
        assert kubectl.main(f"{LOCAL} -f /dev/fd/{pipe.fileno()}".split(), "knarr") == 0
    assert capsys.readouterr().out == "thing.example.com/a\n"


def test_the_sdk_and_the_load_tool_refuse_an_endless_file():
    with pytest.raises(InputError, match=f"{ENDLESS}: it is larger than the limit of 64 MiB"):
        read_objects(Path(ENDLESS))
    with pytest.raises(TooLargeError):
        load_scenario(ENDLESS, {})
    with pytest.raises(TooLargeError):
        load_result(ENDLESS)


@pytest.mark.parametrize("case", BEYOND_LIMITS)
def test_a_manifest_beyond_a_limit_is_refused_by_name(capsys, case):
    text, limit = BEYOND_LIMITS[case]
    Path("bad.yaml").write_text(text)
    errors = error_of(capsys, f"{LOCAL} -f bad.yaml").splitlines()
    assert any("error parsing bad.yaml" in line and limit in line for line in errors)
    patching = error_of(capsys, "patch --local -f thing.yaml --patch-file bad.yaml")
    assert patching.startswith("error: bad.yaml: ") and limit in patching
    with pytest.raises(InputError, match=f"bad.yaml: .*{limit}"):
        read_objects(Path("bad.yaml"))


@pytest.mark.parametrize("case", ["deep YAML", "deep JSON", "aliases"])
def test_a_configuration_beyond_a_limit_is_refused(case):
    text, limit = BEYOND_LIMITS[case]
    with pytest.raises(FileError, match=limit):
        syntax_trees(text.encode())


def test_a_long_comment_does_not_raise_the_limit_on_values():
    text = f"a: &a {'x' * (1 << 20)}\nb: [{'*a,' * 260}]\n#{' ' * (16 << 20)}"
    with pytest.raises(limits.LimitError, match="limit of 256 MiB"):
        list(documents(text))


def test_dense_text_is_not_mistaken_for_aliases():
    assert len(next(documents("a: [" + "{a,b,c}," * 100_000 + "]"))["a"]) == 100_000


def test_json_is_refused_by_its_values_and_not_by_its_strings(monkeypatch):
    monkeypatch.setattr(limits, "EXPANDED_BYTES_MAX", 10_000)
    limits.check_json_size(json.dumps({"a": '",' * 1000}).encode())
    with pytest.raises(limits.LimitError, match="its values take more than the limit"):
        limits.check_json_size(json.dumps({"a": [1] * 1000}).encode())


@pytest.mark.parametrize("brackets", [("[", "]"), ('{"a": ', "}")])
@pytest.mark.parametrize("output", ["json", "yaml", "kyaml", "jsonpath={.spec}", "go-template={{.spec}}"])
def test_the_deepest_manifest_is_printed(capsys, brackets, output):
    text = f"{HEAD}spec: {nested(limits.DEPTH_MAX - 1, *brackets)}\n"
    Path("deep.yaml").write_text(text)
    assert kubectl.main(["label", "--local", "a=b", "-f", "deep.yaml", "-o", output], "knarr") == 0
    assert "1" in capsys.readouterr().out.replace("/v1", "")
    assert ValueBuilder().build(syntax_trees(text.encode())[0]) == read_objects(Path("deep.yaml"))[0]


def test_the_deepest_objects_are_compared_and_copied():
    old, new = (
        read_objects(f"{HEAD}spec: {nested(limits.DEPTH_MAX - 1, '{a: ', '}').replace('1', leaf)}")[0] for leaf in "12"
    )
    assert [(each.old, each.new) for each in field_changes(old, new)] == [(1, 2)]
    assert three_way_merge_patch(old, new, old) == {"spec": new["spec"]}
    assert copy.deepcopy(old) == old


@pytest.mark.parametrize("parts", [("{{if 1}}", "x", "{{end}}"), ("(not ", "1", ")"), ("{{else if 1}}", "", "")])
def test_a_template_may_be_nested_up_to_the_limit(capsys, parts):
    def run(levels):
        opening, inner, closing = parts
        text = f"{opening * levels}{inner}{closing * levels}"
        outer = {"(not ": "{{%s}}", "{{else if 1}}": "{{if 0}}%s{{end}}"}.get(opening, "%s")
        Path("deep.tmpl").write_text(outer % text)
        line = "label --local a=b -f thing.yaml -o go-template-file=deep.tmpl"
        return kubectl.main(line.split(), "knarr")

    assert (run(limits.DEPTH_MAX - 1), run(limits.DEPTH_MAX + 1)) == (0, 1)
    assert re.fullmatch("error: .*deep.tmpl.* limit of 500 levels\n", capsys.readouterr().err)


def test_a_template_that_calls_itself_for_ever_is_stopped(capsys):
    Path("loop.tmpl").write_text('{{define "a"}}{{template "a"}}{{end}}{{template "a"}}')
    assert "maximum template depth" in error_of(capsys, "label --local a=b -f thing.yaml -o go-template-file=loop.tmpl")


def write_files(files):
    for name, content in files.items():
        Path(name).parent.mkdir(exist_ok=True)
        if content is ENDLESS:
            Path(name).symlink_to(ENDLESS)
        else:
            Path(name).write_text(content)


@pytest.fixture
def no_child(monkeypatch):
    monkeypatch.setattr(subprocess, "Popen", lambda command, **_: pytest.fail(f"{command} was started"))


@pytest.mark.parametrize(
    ("files", "problem"),
    [
        ({"compose.yaml": laughs(12)}, "compose.yaml: .*limit of 8 MiB"),
        ({"compose.yaml": f"x-a: {nested(600)}"}, "compose.yaml: .*limit of 500 levels"),
        ({"compose.yaml": "{}", ".env": ENDLESS}, ".env: it is larger"),
        ({"compose.yaml": "services: {a: {env_file: big}}", "big": ENDLESS}, "big: it is larger"),
        ({"compose.yaml": "services: {a: {env_file: [{path: big}]}}", "big": ENDLESS}, "big: it is larger"),
        ({"compose.yaml": "services: {a: {env_file: '${X}'}}", ".env": "X=big", "big": ENDLESS}, "big: it is larger"),
        ({"compose.yaml": "services: {a: {env_file: '${X:-big}'}}", "big": ENDLESS}, "big: it is larger"),
        ({"compose.yaml": "services: {a: {extends: {file: big}}}", "big": ENDLESS}, "big: it is larger"),
        (
            {"compose.yaml": "include: [a/b.yaml]", "a/b.yaml": "include: [{path: [b.yaml, big]}]", "a/big": ENDLESS},
            "a/big: it is larger",
        ),
    ],
)
def test_the_files_of_a_project_are_checked_before_compose_starts(no_child, files, problem):
    write_files(files)
    with pytest.raises(Refusal, match=problem):
        read_project(Selection())


@pytest.mark.parametrize(
    ("files", "problem"),
    [
        ({"kustomization.yaml": ENDLESS}, "kustomization.yaml: it is larger"),
        ({"kustomization.yaml": "resources: [., a]", "a/Kustomization": "crds: [b]", "a/b": laughs(12)}, "a/b: yaml"),
        ({"kustomization.yaml": "patches: [{path: a}]", "a": nested(600)}, "a: it is nested deeper"),
        ({"kustomization.yaml": "secretGenerator: [{files: [key=big]}]", "big": ENDLESS}, "big: it is larger"),
    ],
)
def test_the_files_of_a_kustomization_are_checked_before_kustomize_starts(no_child, capsys, files, problem):
    write_files(files)
    assert error_of(capsys, "kustomize .").startswith(f"error: {problem}")
