"""Goal: patches are those of kubectl, and the server makes the wanted object from them. Method: examples whose patches
were taken from kubectl, and random Deployments that are patched by the core, which has its own implementation of
Kubernetes' strategic merge patch."""

from collections.abc import Iterator
from importlib.resources import files
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from knarr import _core
from knarr.api._names import complete_kind
from knarr.api.apps.v1.deployment import KIND
from knarr.client.discovery import ServedResource
from knarr.client.protocol import Resource
from knarr.kubectl.apply import create_patch as patches
from knarr.kubectl.apply.patch_schema import Schema, find_schema
from knarr.kubectl.apply.patcher import Patcher, three_way_patch, two_way_patch
from knarr.kubectl.errors import CommandError
from knarr.kubectl.resource.mutation import with_last_applied
from knarr.kubectl.session import Place
from knarr.values import apply_patch

Object = dict[str, Any]

NAMES = st.sampled_from("abcd")
TEXTS = st.dictionaries(NAMES, NAMES, max_size=3)
PORT = st.fixed_dictionaries({"containerPort": st.integers(1, 4)}, optional={"name": NAMES})
VARIABLE = st.fixed_dictionaries({"name": NAMES}, optional={"value": NAMES})


def unique(items: st.SearchStrategy[Object], key: str, least: int = 0) -> st.SearchStrategy[list[Object]]:
    return st.lists(items, min_size=least, max_size=4, unique_by=lambda item: item[key])


CONTAINER = st.fixed_dictionaries(
    {"name": NAMES, "image": NAMES},
    optional={
        "args": st.lists(NAMES, max_size=3),
        "env": unique(VARIABLE, "name"),
        "ports": unique(PORT, "containerPort"),
        "resources": st.fixed_dictionaries({}, optional={"limits": TEXTS, "requests": TEXTS}),
    },
)
VOLUME = st.one_of(
    st.fixed_dictionaries({"name": NAMES, "emptyDir": st.just({})}),
    st.fixed_dictionaries({"name": NAMES, "configMap": st.fixed_dictionaries({"name": NAMES})}),
)
DEPLOYMENT = st.fixed_dictionaries(
    {
        "metadata": st.fixed_dictionaries(
            {"name": st.just("web")},
            # sorted, because kubectl does not notice if somebody has only sorted such a list
            optional={"labels": TEXTS, "finalizers": st.lists(NAMES, max_size=3, unique=True).map(sorted)},
        ),
        "spec": st.fixed_dictionaries(
            {
                "template": st.fixed_dictionaries(
                    {
                        "spec": st.fixed_dictionaries(
                            {"containers": unique(CONTAINER, "name", least=1)},
                            optional={"volumes": unique(VOLUME, "name"), "nodeSelector": TEXTS},
                        )
                    }
                )
            },
            optional={
                "replicas": st.integers(0, 3),
                "strategy": st.fixed_dictionaries(
                    {"type": NAMES}, optional={"rollingUpdate": st.fixed_dictionaries({"maxSurge": st.integers(0, 2)})}
                ),
            },
        ),
    }
)
#: One server is enough: patching changes nothing in it.
SHARED = settings(suppress_health_check=[HealthCheck.function_scoped_fixture], deadline=None)


@pytest.fixture(scope="module")
def machinery(tmp_path_factory: pytest.TempPathFactory) -> Iterator[_core.Machinery]:
    path: Path = tmp_path_factory.mktemp("store")
    store = _core.Store.open(str(path / "store"), fsync=False)
    served = _core.Machinery(store, files("knarr.api").joinpath("_tables", "types.json.zz").read_bytes())
    served.add_kinds([(complete_kind(KIND).encode(), {})])
    yield served
    del served
    store.close()


def known(kind: str, version: str = "v1") -> Schema:
    found = find_schema(version, kind)
    assert found is not None
    return found


DEPLOYMENTS = known("Deployment", "apps/v1")


def patched(machinery: _core.Machinery, item: Object, patch: Object) -> Object:
    """Like the server, without the nulls that a patch may leave in a new item of a list."""
    result: Object = without_nulls(machinery.patch("apps", "v1", "deployments", item, patch, "strategic"))
    return result


def without_nulls(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: without_nulls(each) for name, each in value.items() if each is not None}
    return [without_nulls(each) for each in value] if isinstance(value, list) else value


@SHARED
@given(DEPLOYMENT, DEPLOYMENT)
def test_the_patch_between_two_objects_makes_the_second(machinery: _core.Machinery, old: Object, new: Object) -> None:
    assert patched(machinery, old, patches.two_way_strategic_patch(DEPLOYMENTS, old, new)) == new


@SHARED
@given(DEPLOYMENT, DEPLOYMENT)
def test_applying_makes_the_wanted_object(machinery: _core.Machinery, old: Object, new: Object) -> None:
    assert patched(machinery, old, patches.three_way_strategic_patch(DEPLOYMENTS, old, new, old)) == new


@SHARED
@given(DEPLOYMENT, DEPLOYMENT, DEPLOYMENT)
def test_applying_wins_against_others(machinery: _core.Machinery, old: Object, new: Object, live: Object) -> None:
    """Whatever others have done meanwhile, all fields of the configuration have their values afterwards."""
    result = patched(machinery, live, patches.three_way_strategic_patch(DEPLOYMENTS, old, new, live))
    assert includes(result, new)


def includes(have: Any, wanted: Any) -> bool:
    if isinstance(wanted, dict):
        return isinstance(have, dict) and all(name in have and includes(have[name], wanted[name]) for name in wanted)
    if isinstance(wanted, list):
        return all(any(includes(each, item) for each in have) for item in wanted)
    return bool(have == wanted)


@given(DEPLOYMENT)
def test_nothing_to_do_is_an_empty_patch(item: Object) -> None:
    item["metadata"].pop("finalizers", None)
    assert patches.three_way_strategic_patch(DEPLOYMENTS, item, item, item) == {}


@given(DEPLOYMENT, DEPLOYMENT)
def test_merge_patches(old: Object, new: Object) -> None:
    assert apply_patch(old, patches.two_way_merge_patch(old, new), "merge") == new
    assert apply_patch(old, patches.three_way_merge_patch(old, new, old), "merge") == new
    assert patches.three_way_merge_patch(new, new, new) == {}


@SHARED
@given(DEPLOYMENT, DEPLOYMENT, DEPLOYMENT)
def test_patches_without_a_server(machinery: _core.Machinery, old: Object, new: Object, live: Object) -> None:
    patch = patches.three_way_strategic_patch(DEPLOYMENTS, old, new, live)
    kind = {"apiVersion": "apps/v1", "kind": "Deployment"}
    assert without_nulls(apply_patch(kind | live, patch, "strategic")) == kind | patched(machinery, live, patch)


# ---- examples ----


def containers(*items: Object) -> Object:
    return {"spec": {"containers": list(items)}}


def check(kind: str, applied: Object, wanted: Object, live: Object, expected: Object) -> None:
    assert patches.three_way_strategic_patch(known(kind), applied, wanted, live) == expected


def test_a_changed_and_a_deleted_item() -> None:
    old = containers({"name": "side", "image": "a"}, {"name": "web", "image": "a"})
    new = containers({"name": "web", "image": "b"})
    expected = {
        "spec": {
            "$setElementOrder/containers": [{"name": "web"}],
            "containers": [{"name": "web", "image": "b"}, {"$patch": "delete", "name": "side"}],
        }
    }
    check("Pod", old, new, old, expected)


def test_what_others_have_added_stays() -> None:
    applied = {"metadata": {"labels": {"a": "1", "b": "1"}}}
    live = {"metadata": {"labels": {"a": "1", "b": "1", "c": "1"}}}
    check(
        "ConfigMap",
        applied,
        {"metadata": {"labels": {"a": "2"}}},
        live,
        {"metadata": {"labels": {"a": "2", "b": None}}},
    )


def test_plain_values_are_deleted_by_a_list_of_their_own() -> None:
    applied = {"metadata": {"finalizers": ["a", "b"]}}
    live = {"metadata": {"finalizers": ["a", "b", "c"]}}
    expected = {"metadata": {"$deleteFromPrimitiveList/finalizers": ["a"], "$setElementOrder/finalizers": ["b"]}}
    check("ConfigMap", applied, {"metadata": {"finalizers": ["b"]}}, live, expected)


def test_a_volume_names_all_fields_that_it_keeps() -> None:
    old = {"spec": {"volumes": [{"name": "v", "emptyDir": {}}]}}
    new = {"spec": {"volumes": [{"name": "v", "hostPath": {"path": "/"}}]}}
    volume = {"$retainKeys": ["hostPath", "name"], "emptyDir": None, "hostPath": {"path": "/"}, "name": "v"}
    check("Pod", old, new, old, {"spec": {"$setElementOrder/volumes": [{"name": "v"}], "volumes": [volume]}})


def test_two_ports_with_one_number() -> None:
    """The merge key of a Service's ports is only the number."""
    old = {"spec": {"ports": [{"port": 53, "protocol": "UDP"}, {"port": 53, "protocol": "TCP"}]}}
    check("Service", old, old, old, {})


def test_an_item_without_its_key() -> None:
    with pytest.raises(CommandError, match=r"map: map\[image:b\] does not contain declared merge key: name"):
        check("Pod", {}, containers({"image": "b"}), containers({"name": "a", "image": "a"}), {})


def test_custom_kinds_have_no_schema() -> None:
    assert find_schema("sea.example/v1", "Boat") is None


def test_a_field_of_a_newer_server_needs_a_merge_patch() -> None:
    """Nobody knows how its lists are merged, so they are replaced."""
    place = Place(
        ServedResource(Resource("", "v1", "pods", "Pod"), frozenset(), frozenset(), frozenset(), preferred=True)
    )
    old, new = ({"spec": {"future": {"list": [{"name": name}]}}} for name in "ab")
    assert two_way_patch(place, old, new) == ("merge", new)
    assert three_way_patch(place, new, old) == ("merge", new)
    assert two_way_patch(place, old, old | {"kind": "Pod"}) == ("strategic", {"kind": "Pod"})


def pod(images: dict[str, str], **labels: str) -> Object:
    containers = [{"name": name, "image": image} for name, image in images.items()]
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"labels": labels}, "spec": {"containers": containers}}


@pytest.mark.parametrize(
    ("desired", "live", "field"),
    [
        (pod({"a": "2", "b": "1"}, k="1"), pod({"a": "1", "b": "3"}, k="1"), ".spec.containers[name=b].image"),
        (pod({"a": "1"}, k="1"), pod({"a": "1", "b": "3"}, k="1"), ".spec.containers[name=b]"),
        (pod({"a": "1", "b": "1"}, k="1"), pod({"a": "1", "b": "1"}), ".metadata.labels.k"),
        (pod({"a": "2", "b": "1"}, k="2"), pod({"a": "1", "b": "1", "c": "1"}, k="1", other="1"), ""),
        (pod({"a": "2", "b": "1"}, k="1"), pod({"a": "2", "b": "1"}, k="1"), ""),
    ],
)
def test_apply_without_overwrite_fails_only_for_fields_that_others_changed(desired, live, field):
    applied = with_last_applied(pod({"a": "1", "b": "1"}, k="1"))["metadata"]["annotations"]
    live["metadata"] |= {"annotations": applied, "resourceVersion": "7"}
    place = Place(ServedResource(Resource("", "v1", "pods", "Pod"), (), frozenset(), frozenset(), True), "here", "web")
    session = Mock()
    update = Patcher(session, place, with_last_applied(desired), {}, overwrite=False)
    if field:
        with pytest.raises(CommandError) as raised:
            update.send(live)
        assert str(raised.value).endswith(f"since the last apply: {field}")
        session.patch.assert_not_called()
    else:
        update.send(live)
        assert session.patch.call_args.args[2]["metadata"]["resourceVersion"] == "7"
