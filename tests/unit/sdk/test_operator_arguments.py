"""Goal: the call that has a wrong argument reports it. Method: a table of slips, each with a part of its message; and
the declarations of the built-in controllers, which must all pass."""

import pickle
import re
from dataclasses import fields, replace
from datetime import timedelta
from typing import Annotated, Any, NamedTuple

import pytest
from knarr import Cluster, operators
from knarr.client.resources import NODES, PODS, SERVICES
from knarr.controllers import load
from knarr.controllers.runtime.declare import is_knarrs_own
from knarr.controllers.runtime.wakes import core_mapping
from knarr.operators import Controller, Itself, Plan, Resource, Row, Watch, Write, Writes, given, roles
from knarr.operators.schemas import path_problems


class Pod(Row, resource=PODS):
    node: Annotated[str | None, "spec.nodeName"]


class Node(Row, resource=NODES):
    pass


class Short(NamedTuple):
    namespace: str
    name: str


def watching(*watches: Watch) -> Controller:
    return Controller("c", "c", watches, (), lambda *_: Plan())


def reading(path: str, resource: Resource = PODS) -> Watch:
    return Watch(resource, type(Row)("Some", (Row,), {"__annotations__": {"value": Annotated[Any, path]}}))


POD = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "namespace": "shop", "labels": {"app": "web"}}}
C = watching(Watch(PODS, Pod, (Itself(),), indexes=("spec.hostname",)), Watch(NODES, Node))
VIEWS = given(C, [POD, {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}}])
SLIPS = """
pods.selected({"app": "web"}) -> use labelled
pods.selected({"matchLabel": {}}) -> did you mean 'matchLabels'
pods.selected("app=web") -> must be a dict
pods.selected({"matchLabels": {"v": 1}}) -> of type str
pods.selected({"matchExpressions": [{"key": "a", "operator": "NotIn", "values": "b"}]}) -> list or tuple
pods.selected({"matchExpressions": [{"key": "a", "operator": "NotIn", "value": ["b"]}]}) -> did you mean 'values'
pods.selected({"matchExpressions": [{"key": "a", "operator": "in"}]}) -> one of In
pods.selected({}, "") -> is in a namespace
pods.orphans({"app": "web"}, "shop") -> use labelled
pods.strays("u", {"app": "web"}) -> use labelled
pods.labelled({"matchLabels": {"app": "web"}}, "shop") -> use selected
pods.get("web", "shop") -> namespace comes before the name
pods.get("", "web") -> is in a namespace
pods.get("shop", "shop/web") -> is a key
pods.in_namespace("shop/web") -> not the name of one
pods.owned_by("web") -> not a uid
pods.with_field("n", "spec.hostname") -> Watch(indexes=
VIEWS[Node].get("shop", "n") -> cluster-scoped
VIEWS[Short] -> its row classes are Pod, Node
VIEWS.counts(Pod) -> in its counts
VIEWS.ask("/version") -> a pair
given(C, POD) -> a list of dicts
given(C, [{"kind": "Pod"}]) -> apiVersion, kind and metadata.name
given(C, [POD | {"spec": {"nodename": "n"}}]) -> did you mean 'nodeName'
given(C, [POD | {"metadata": {"name": "a"}}])[Pod].get("default", "a") -> has no metadata.namespace
given(watching(reading("status.phaze")), []) -> did you mean 'phase'
given(watching(reading("spec.containers.image")), []) -> in a list
given(watching(reading("metadata.labels.example.com/a")), []) -> a key with dots
given(watching(reading("status.conditions[type='Ready']")), []) -> without quotes
given(watching(Watch(PODS, Pod, indexes=("spec.priority",))), []) -> must be a string
given(watching(service, Watch(PODS, Pod, (SelectedBy(service.row, "spec.selector"),))), []) -> plain=True
watching(reading("spec.containers[0]")) -> [member=value]
watching(Watch(PODS, Pod, (Every(Node),))) -> has no Watch
watching(Watch(PODS, Pod, (ItsController("pods"),))) -> did you mean 'Pod'
type(Row)("A", (Row,), {"__annotations__": {"a": int}, "a": 1}) -> cannot have a default
Watch(PODS, Short) -> must begin with
Watch(PODS, Node) -> is a row of
Watch("pods", Pod) -> of type Resource
Watch(PODS, Pod, Itself()) -> needs a comma
Watch(PODS, Pod, (Itself,)) -> each item of Watch.wakes
Watch(PODS, Pod, indexes="spec.nodeName") -> needs a comma
Watch(PODS, Pod, labels={"app": "web"}) -> of type bool
Watch(NODES, Node, (ItsNamespace(),)) -> has no namespace
roles(watching(Watch(Resource("", "v1", "pod", "Pod"), Row))) -> plural='pods'
roles(watching(Watch(Resource("", "v1", "nodes", "Node"), Row))) -> namespaced=False
roles(watching(Watch(Resource("core", "v1", "pods", "Pod"), Row))) -> group=''
roles(watching(Watch(Resource("v1", "apps", "deployments", "Deployment"), Row))) -> group comes before
roles(watching(Watch(Resource("example.com", "v1", "Web", "webs"), Row))) -> Resource.plural
Itself(fields="spec") -> needs a comma
Itself(containing="ab") -> a pair
Every(Pod, {"spec.nodeName": "n"}) -> a pair
ItsController(Pod) -> of type str
NamedByLabel("app=web") -> key of a label
Writes(PODS, "create", "patch") -> one tuple
Writes(PODS, ("create,patch",)) -> must be one of
replace(C, workers=0) -> at least 1
replace(C, initial="/all") -> needs a comma
replace(C, watches=iter(C.watches)) -> list or tuple
replace(C, reconcile=lambda views, key: None) -> (views, key, now)
replace(C, extra_rules=({"verbs": "get"},)) -> list or tuple
replace(C, extra_rules=({"resourceName": ["a"]},)) -> did you mean 'resourceNames'
Write("put", PODS) -> must be one of
Write("delete", PODS, "shop") -> needs a name
Write("delete", NODES, "n") -> needs a name
Write("delete", PODS, name="web") -> needs a namespace
Write("delete", PODS, "shop/web") -> not a key
Write("delete", PODS, "shop", "web", "uid") -> takes no body
Write("delete", PODS, "shop", "web", revision="uid") -> a row's revision
Write("delete", PODS, "shop", "web", propagation="orphan") -> did you mean 'Orphan'
Write("deletecollection", PODS, "shop", body={"app": "web"}) -> takes no body
Write("deletecollection", NODES, "shop") -> would delete all
Write("absent", PODS, "shop", "web") -> needs a uid
Write("create", PODS, "web", "shop", POD) -> but its body has
Write("create", PODS, "shop", POD) -> Write.name
Write("create", SERVICES, "shop", "web", POD) -> needs the kind
Write("patch", PODS, "shop", "web", []) -> patch_type='json'
Write("patch", PODS, "shop", "web", {}, "strategic") -> is a patch_type
Event(POD, "A", "b") -> reference()
Event({"name": "a"}, "It is done", "Done") -> before the message
Event({"name": "a"}, "A", "b", "warning") -> did you mean 'Warning'
reference(NODES, "n", "", "u") -> needs its name
Plan(Write("delete", NODES, "", "n")) -> list or tuple
Plan(requeue_after=minute) -> number of seconds
own(Pod, SERVICES, {}) -> of type Row
own(pods.all()[0], Node, {}) -> its own namespace
controller(Pod, owns=Node) -> list or tuple
controller(Pod)(lambda views, key, now: None) -> (row, views)
roles(C, "shop") -> of type Controller
roles(C, watch_namespace="a,b") -> one name
run() -> at least one
run([C]) -> of type Controller
run(C, C) -> twice
run(C, lease=True) -> of type str
run(C, port="80") -> of type int
"""


@pytest.mark.parametrize("slip", SLIPS.strip().splitlines())
def test_a_slip_is_reported_by_its_call(slip: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KUBECONFIG", "/nowhere")
    code, message = slip.split(" -> ")
    names = {"pods": VIEWS[Pod], "service": reading("spec.selector", SERVICES), "minute": timedelta(minutes=1)}
    with pytest.raises((TypeError, ValueError), match=re.escape(message)):
        eval(code, vars(operators) | globals() | names)


def test_a_cluster_takes_no_string_for_its_controllers() -> None:
    with pytest.raises(TypeError, match="list or tuple"):
        Cluster(controllers="job")


def test_correct_calls_pass() -> None:
    pods = VIEWS[Pod]
    assert pods.selected({"matchLabels": {"app": "web"}}) == pods.labelled({"app": "web"}, "shop") == pods.all() != []
    assert pods.get("shop", "gone") is pods.get("", "n") is VIEWS[Node].get("shop", "web") is None
    assert pods.get("", "") is None
    assert Writes(PODS, "create").verbs == ("create",)
    plan = Plan([Write("create", PODS, "shop", body=POD)])
    assert pickle.loads(pickle.dumps(plan)) == plan


def test_a_plain_selector_may_have_a_schema_that_lists_its_labels() -> None:
    webs = Watch(operators.Resource("example.com", "v1", "webs", "Web"), Row)
    pods = Watch(PODS, Pod, (operators.SelectedBy(Row, "selector", plain=True),))
    schema = {"properties": {"selector": {"type": "object", "properties": {"app": {"type": "string"}}}}}
    assert not list(path_problems(replace(C, watches=(webs, pods)), webs, schema))


def test_the_built_in_declarations_pass() -> None:
    for each in load():
        assert is_knarrs_own(each)
        triggers = [core_mapping(trigger) for watch in each.watches for trigger in watch.wakes if not trigger.only_if]
        for part in (each, *each.watches, *each.writes, *triggers):
            getattr(operators, type(part).__name__)(**{field.name: getattr(part, field.name) for field in fields(part)})
        problems = [problem for watch in each.watches for problem in path_problems(each, watch)]
        assert not [problem for problem in problems if "}'" not in problem]  # `{members}` is not public.


def test_roles_are_an_account_a_role_and_a_binding_that_callers_may_change() -> None:
    account, role, binding = roles(C, namespace="tools")
    assert (account["metadata"]["namespace"], role["kind"], binding["roleRef"]["name"]) == ("tools", "ClusterRole", "c")
    for rule in role["rules"]:
        rule["verbs"].clear()
    assert all(rule["verbs"] for rule in roles(replace(C))[1]["rules"])
