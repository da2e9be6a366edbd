"""Goal: the declarations for type checkers match the clients and the server, and cost nothing at run time."""

import ast
import inspect
import re
import subprocess
import sys
import typing
from importlib.resources import files

import pytest
from knarr import Client, types
from knarr.client.discovery import discover
from knarr.sdk import signatures
from knarr.sdk.kinds import Kinds
from knarr.sdk.sync import SyncClient


@pytest.mark.parametrize("name", ["list", "watch", "informer", "wait", "create", "apply", "update", "patch", "attach"])
def test_overloads_and_the_sync_client_have_the_options_of_the_method(name):
    def options(cls):
        parameters = inspect.signature(getattr(cls, name)).parameters.values()
        return {each.name: each.default for each in parameters if each.kind is each.KEYWORD_ONLY}

    assert typing.get_type_hints(getattr(signatures, f"{name.capitalize()}Options")).keys() == options(Client).keys()
    assert options(SyncClient) in ({}, options(Client))


async def test_the_class_of_each_served_kind_has_metadata_and_selects_it(knarr_cluster):
    stub = ast.parse((files("knarr") / "types.pyi").read_text())
    classes = {node.name: ast.unparse(node) for node in stub.body if isinstance(node, ast.ClassDef)}
    async with Client(knarr_cluster.kubeconfig) as client:
        served = {each.resource for each in (await discover(client.http))[0] if each.resource.kind in classes}
        served = {each for each in served if re.fullmatch(r"v\d+", each.version)}
        assert not [each.kind for each in served if "metadata: ObjectMeta" not in classes[each.kind]]
        names = {prefix + each.kind for each in served for prefix in ("", each.group.split(".")[0].capitalize())}
        kinds = Kinds(client.http, "")
        assert {(await kinds.find(getattr(types, name))).resource for name in names & classes.keys()} == served


def test_a_class_gives_a_manifest_attributes():
    assert types.Pod({"spec": {"containers": [{"name": "c"}]}}).spec.containers[0].name == "c"


def test_the_stubs_are_never_loaded() -> None:
    code = "import sys; from knarr.types import Pod; print(Pod.__mro__[1].__name__, 'knarr._core' in sys.modules)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["Object", "False"]
