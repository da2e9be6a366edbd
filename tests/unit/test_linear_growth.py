"""Goal: every reader and printer takes time in proportion to its input, also for odd shapes.

Method: each case is run at two sizes, and their CPU times are compared. Lines cannot be counted instead, because the
core, a regular expression or a list method may do the excess work.
"""

import gc
import json
import time
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
from knarr import kubectl
from knarr.client.field_diff import field_changes
from knarr.client.field_diff_text import change_lines
from knarr.client.kubeconfig import load_kubeconfig
from knarr.compose.input_limits import check_inputs
from knarr.compose.positions import position_of
from knarr.files.documents import documents
from knarr.files.own_files import ValueBuilder, syntax_trees
from knarr.kubectl.apply.create_patch import conflicting_fields, three_way_merge_patch, three_way_strategic_patch
from knarr.kubectl.apply.patch_schema import find_schema
from knarr.kubectl.describe.generic import describe_generic
from knarr.kubectl.describe.subject import Subject
from knarr.kubectl.describe.text import Text
from knarr.kubectl.generators.sources import read_env_files
from knarr.kubectl.gotemplate import Template
from knarr.kubectl.hints import add_hints
from knarr.kubectl.printers.custom_columns import custom_columns_printer
from knarr.kubectl.printers.output import encode
from knarr.kubectl.printers.sorter import sort_objects
from knarr.kubectl.printers.tabwriter import Table, align_columns
from knarr.sdk.objects import read_objects

from tests.unit.compose.projects import application

#: The large input is this many times the small one. Quadratic work would take 256 times as long.
FACTOR = 16
RATIO_MAX = 4 * FACTOR
CASES = {}


def case(size):
    """Registers a function that takes a size, and returns the work to measure. `size` is the larger one."""
    return lambda prepare: CASES.setdefault(prepare.__name__, (prepare, size))


def joined(pattern, count, between=""):
    return between.join(pattern.replace("#", str(number)) for number in range(count))


def things(count):
    return [
        {"apiVersion": "a.b/v1", "kind": "Thing", "metadata": {"name": f"n{number * 7919 % count}"}, "text": "x" * 500}
        for number in range(count)
    ]


def as_list(items):
    return {"apiVersion": "v1", "kind": "List", "items": items}


def reading(text):
    return lambda: list(documents(text))


def running(line, text):
    Path("input").write_text(text)

    def run():
        assert kubectl.main([*line.split(), "-f", "input"], "knarr") == 0

    return run


# ---- readers ----


@case(4000)
def json_stream(size):
    return reading("\n".join(map(json.dumps, things(size))))


@case(4000)
def yaml_documents(size):
    return reading(joined("---\nkind: Thing\nname: n#\n", size))


@case(2000)
def list_in_the_sdk(size):
    return partial(read_objects, json.dumps(as_list(things(size))))


@case(20_000)
def many_keys_in_yaml(size):
    return reading(joined("k#: v\n", size))


@case(20_000)
def many_keys_in_json(size):
    return reading("{" + joined('"k#": 1', size, ",") + "}")


@case(20_000)
def one_line_with_many_anchors(size):
    return reading("[" + joined("&a# x, *a#", size, ",") + "]")


@case(20_000)
def dashes_and_a_no_break_space(size):
    return reading(f"a: |\n  \N{NO-BREAK SPACE}\n  {'-' * size}\n" + joined("k#: v\n", size // 10))


@case(8000)
def many_merge_keys(size):
    text = ("a:\n" + joined("  <<: {k#: 1}\n", size)).encode()
    return lambda: ValueBuilder(last_merge_wins=True).build(syntax_trees(text)[0])


@case(8000)
def env_file(size):
    Path("env").write_text(joined("K#=value\n", size))
    return lambda: list(read_env_files(["env"], "ConfigMap"))


@case(1600)
def variables_of_set_env(size):
    container = {"name": "c", "env": [{"name": f"OLD{number}", "value": "a"} for number in range(size)]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": {"containers": [container]}}
    return running(f"set env --local -o name {joined('NEW#=b OLD#-', size, ' ')}", json.dumps(pod))


@case(2000)
def kubeconfig_with_many_contexts(size):
    clusters = joined("- {name: c#, cluster: {server: 'https://127.0.0.1:1'}}\n", size)
    contexts = joined("- {name: c#, context: {cluster: c#}}\n", size)
    Path("config").write_text(f"current-context: c0\nclusters:\n{clusters}contexts:\n{contexts}")
    return partial(load_kubeconfig, "config")


@case(800)
def hints_for_many_equal_mistakes(size):
    text = "---\nmetadata: {name: \N{LATIN SMALL LETTER E WITH ACUTE}}\n" * size

    def add_all():
        content = f"{text}# {time.monotonic_ns()}".encode()  # A new text, because the last one is cached.
        session = SimpleNamespace(hints=[], manifests={"a": content}, flags=())
        for _ in range(size):
            add_hints(session, "a", "text", ValueError())

    return add_all


@case(1600)
def positions_in_a_compose_file(size):
    def find_all():
        file = Path(f"compose-{time.monotonic_ns()}.yaml")
        file.write_text("services:\n" + joined("  s#: {image: a}\n", size))
        return [position_of([file], f"s{number}", ["image"]) for number in range(size)]

    return find_all


@case(800)
def files_of_a_compose_project(size):
    Path("compose.yaml").write_text("services:\n" + joined("  s#: {env_file: '${V#}'}\n", size))
    Path(".env").write_text(joined("V#=#.env\n", size))
    return partial(check_inputs, [Path("compose.yaml")], b"", (), Path.cwd())


@case(800)
def compose_services(size):
    return partial(application, {f"s{number}": {"environment": {"A": "b"}} for number in range(size)})


@case(3200)
def compose_ports(size):
    ports = [{"target": 1000 + number, "published": str(1000 + number)} for number in range(size)]
    return partial(application, {"web": {"ports": ports}})


@case(4000)
def compose_variables_and_words(size):
    service = {"environment": {f"V{number}": "a" for number in range(size)}, "command": joined("w#", size, " ").split()}
    return partial(application, {"web": service}, written={"web": {"command": [*service["command"], "$A"]}})


@case(1600)
def compose_configs(size):
    configs = {f"c{number}": {"content": f"text {number}"} for number in range(size)}
    return partial(application, {"web": {"configs": [{"source": name} for name in configs]}}, configs=configs)


# ---- printers ----


def printing_many(output, size):
    return running(f"label --local a=b -o {output}", json.dumps(as_list(things(size))))


for _output in ("name", "json", "yaml", "kyaml", "jsonpath={.metadata.name}", "go-template={{.kind}}"):
    CASES[f"many objects as {_output}"] = (partial(printing_many, _output), 800)

for _output in ("json", "yaml", "kyaml"):
    CASES[f"many keys as {_output}"] = (
        lambda size, output=_output: partial(encode, {f"k{number}": "a b " * 5 for number in range(size)}, output),
        8000,
    )


@case(20_000)
def long_number_as_a_key(size):
    return partial(encode, {"1" * size + "x": 1}, "kyaml")


@case(2000)
def template_with_many_variables(size):
    text = joined("{{$v# := 1}}", size) + "{{$v0 = $v0}}{{$v0}}" * size
    return lambda: Template(text).text({})


@case(4000)
def custom_columns(size):
    session = SimpleNamespace(flags=SimpleNamespace(no_headers=False), say=lambda *_, **__: None)
    return partial(custom_columns_printer(session, "custom-columns=A:.metadata.name,B:.kind"), as_list(things(size)))


@case(2000)
def sort_by_a_field_that_most_lack(size):
    items = [*things(size), {"rank": 1}]
    return lambda: sort_objects(list(items), ".rank")


@case(2000)
def sort_by_name(size):
    items = things(size)
    return lambda: sort_objects(list(items), ".metadata.name")


@case(8000)
def table_with_one_huge_cell(size):
    return lambda: Table().lines([["x" * 20 * size, "b"], *[["a", "b"]] * size])


@case(8000)
def description_with_one_huge_cell(size):
    return partial(align_columns, "x" * 20 * size + "\tb\n" + "a\tb\n" * size)


@case(2000)
def description_with_one_line_of_many_cells(size):
    return partial(align_columns, "a\t" * size + "\n" + "b\n" * size)


@case(4000)
def description_of_many_fields(size):
    item = {"metadata": {"name": "a"}, "spec": {f"fieldName{number}": [{"a": 1}] for number in range(size)}}

    def describe():
        text = Text()
        describe_generic(Subject(None, item, 0), text)
        return str(text)

    return describe


# ---- differences ----


def pod_with(size, prefix, **fields):
    variables = [{"name": f"V{number}", **fields} for number in range(size)]
    metadata = {"finalizers": joined(f"{prefix}#", size, " ").split()}
    return {"metadata": metadata, "spec": {"containers": [{"name": "c", "env": variables}]}}


@case(2400)
def strategic_patch_of_long_lists(size):
    applied = pod_with(size, "a", value="1", valueFrom={})
    return partial(
        three_way_strategic_patch, find_schema("v1", "Pod"), applied, pod_with(size, "b", value="2"), applied
    )


@case(2400)
def conflicts_in_long_lists(size):
    left, right = pod_with(size, "a", value="1"), pod_with(size, "a", value="2")
    return lambda: list(conflicting_fields(find_schema("v1", "Pod"), left, right))


@case(8000)
def merge_patch_of_many_keys(size):
    old, new = ({f"k{number}": {"a": value} for number in range(size)} for value in (1, 2))
    return partial(three_way_merge_patch, old, new, old)


@case(2400)
def field_changes_in_long_lists(size):
    old, new = pod_with(size, "a", value="1"), pod_with(size, "b", value="2")
    return lambda: [change_lines(each) for each in field_changes(old, new)]


@case(32_000)
def field_changes_in_long_texts(size):
    old, new = ({"text": joined(f"{prefix}#\nsame\n", size)} for prefix in "ab")
    return lambda: [change_lines(each) for each in field_changes(old, new)]


def cpu_seconds(work):
    start = time.thread_time()
    work()
    return time.thread_time() - start


@pytest.fixture(autouse=True)
def undisturbed(tmp_path, monkeypatch):
    """An empty directory, and no garbage collection, whose cost depends on earlier tests."""
    monkeypatch.chdir(tmp_path)
    gc.disable()
    yield
    gc.enable()


@pytest.mark.parametrize("name", CASES)
def test_work_grows_in_proportion_to_the_input(name):
    prepare, size = CASES[name]
    small = prepare(size // FACTOR)
    small()  # Imports are not measured.
    small_seconds = cpu_seconds(small)
    large = prepare(size)
    assert min(cpu_seconds(large), cpu_seconds(large)) < RATIO_MAX * small_seconds
