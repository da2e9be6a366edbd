"""Goal: each check of the framework refuses its slip, and accepts the nearest correct call. Method: two tables of
calls. tests/unit/sdk/test_operator_arguments.py has the slips that users make most."""

import re
from dataclasses import replace
from typing import Annotated, Any, NamedTuple
from unittest.mock import Mock

import pytest
from knarr import operators
from knarr.client.resources import NODES, PODS, SERVICES
from knarr.controllers.runtime.declare import paths_of
from knarr.operators import Controller, Itself, Plan, Resource, Row, Watch, Writes, given, own, roles, running
from knarr.operators.owning import controller
from knarr.operators.schemas import path_problems, shape_of

WEBS = Resource("example.com", "v1", "webs", "Web")


class Pod(Row, resource=PODS):
    pass


class Node(Row, resource=NODES):
    pass


class Service(Row, resource=SERVICES):
    pass


class Alike(NamedTuple):
    number: int


def item(kind, name, **metadata):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": "shop"} | metadata}


C = Controller("c", "c", (Watch(PODS, Pod, (Itself(),)),), (), lambda *_: Plan())
POD, NODE, BARE = Pod("shop", "web", "u", 1), Node("", "n", "v", 1), Row("shop", "web", "u", 1)
SLIPS = """
given("c", []) -> of type Controller
given(C, [], [1]) -> settings must be
given(C, ["pod"]) -> each item of objects must be a dict
given(C, [item("Pod", "a") | {"apiVersion": ""}]) -> apiVersion, kind and metadata.name
given(C, [item("", "a")]) -> apiVersion, kind and metadata.name
given(C, [item("Pod", "")]) -> apiVersion, kind and metadata.name
given(C, [item("Pod", "a", labels=["a"])]) -> metadata.labels must be
given(C, [item("Secret", "a")]) -> does not watch Secret of v1: it watches v1 Pod
given(C, [item("Pod", "a") | {"spec": {"containers": [{"nmae": "c"}]}}]) -> Pod.spec.containers: no field 'nmae'
given(replace(C, watches=(Watch(Resource("", "v1", "pod", "Pod"), Row),)), []) -> plural='pods'
pods.selected({"matchExpressions": {"key": "a"}}) -> matchExpressions must be a list
pods.selected({"matchExpressions": [{"operator": "Exists"}]}) -> matchExpressions.key
pods.selected({"matchExpressions": [{"key": "a", "operator": "Exists", "values": ["b"]}]}) -> takes no values
pods.owned_by(None) -> uid must be
given(C, []).answered([]) -> answers must be
given(C, []).ask(("/a", "", "")) -> a pair
given(C, []).ask("ab") -> a pair
type(Row)("A", (Row,), {}, resource="pods") -> of type Resource
Watch(PODS, dict) -> subclass of Row or NamedTuple
Watch(PODS, tuple) -> subclass of Row or NamedTuple
Watch(PODS, POD) -> subclass of Row or NamedTuple
Watch(PODS, type("A", (), {"_fields": ("namespace",)})) -> subclass of Row or NamedTuple
Watch(PODS, Alike) -> must begin with the field namespace
Watch(PODS, type(Row)("A", (Row,), {"__annotations__": {"a": int}})) -> A.a needs Annotated
Watch(PODS, Pod, counts=Alike) -> needs a comma
Watch(PODS, Pod, counts=(Pod,)) -> must begin with the field number
Itself(only_if=bool) -> reserved
Itself(containing=("a",)) -> a pair
Itself(containing=("a", 1)) -> of type str
Every("Pod") -> subclass of Row
SelectedBy(Pod, "a", plain="yes") -> of type bool
ItsController("apps/Deployment") -> without its group
Writes("pods", "create") -> of type Resource
Writes(PODS, {"create": 1}) -> Writes.verbs must be
Writes(PODS, "patch", fields="spec") -> needs a comma
Writes(PODS, "patch", ["status"]) -> Writes.subresource
Writes(Resource("a.b", "v1", "webs", None), "get") -> Resource.kind
Writes(Resource("a.b", "v1", "webs", "Web", "no"), "get") -> Resource.namespaced
Writes(Resource("a.b/v1", "v1", "webs", "Web"), "get") -> Resource.group
Writes(Resource("a.b", "a.b/v1", "webs", "Web"), "get") -> Resource.version
Writes(Resource("", "v1", "pods", "Pods"), "get") -> kind='Pod'
replace(C, name=None) -> Controller.name
replace(C, account=None) -> Controller.account
replace(C, writes=(PODS,)) -> Controller.writes
replace(C, workers=True) -> of type int
replace(C, catalog="yes") -> of type bool
replace(C, source=1) -> Controller.source
replace(C, extra_rules=("get",)) -> each item of Controller.extra_rules
replace(C, ownership=True) -> needs catalog=True
roles(C, replace(C, catalog=True), watch_namespace="a") -> takes no watch_namespace
roles(replace(C, account="A")) -> Controller.account must be one name
roles(C, namespace="A") -> namespace must be one name
roles(C, lease="A") -> lease must be one name
reference("pods", "a", "b", "u") -> of type Resource
reference(PODS, "a", "b", None) -> uid must be
reference(PODS, "", "b", "u") -> needs its namespace
Event("pod", "A", "b") -> reference()
Event({"name": "a"}, None, "b") -> Event.reason
Event({"name": "a"}, "A", None) -> Event.message
Write(["delete"], PODS) -> must be one of
Write("delete", "pods") -> of type Resource
Write("patch", PODS, "a", "b", {}, patch_type="yaml") -> Write.patch_type
Write("delete", PODS, "a", "b", group="1") -> Write.group
Write("delete", PODS, "a", "b", missing_ok="no") -> Write.missing_ok
Write("delete", PODS, "a", "b", on_success="Done") -> Write.on_success
Write("create", PODS, "a", body={}, subresource="eviction") -> needs a name
Write("deletecollection", PODS, "a", propagation="Orphan") -> takes no propagation
Write("deletecollection", PODS, "a", "b") -> takes no name
Write("apply", PODS, "a", "b", b"{}") -> the body must be
Write("patch", PODS, "a", "b", {}, patch_type="json") -> a JSON patch
Write("create", PODS, "a", "b", [], patch_type="json") -> the body must be
Write("create", PODS, "a", "b", {"metadata": "b"}) -> metadata must be
Write("create", PODS, "a", "web", item("Pod", "web")) -> has the namespace 'a'
Plan(events=["a"]) -> Plan.events
Plan(report="a") -> Plan.report
Plan(requeue_after=True) -> number of seconds
Plan(requeue_after=float("nan")) -> number of seconds
Plan(failed=[1]) -> Plan.failed must be a function
own(POD, Service, "spec") -> body must be
own(BARE, Service, {}) -> resource=...
set_status(Pod) -> of type Row
set_status(BARE) -> resource=...
controller(Pod, owns=[None]) -> each item of owns must be of type type
controller(Pod, watches=C.watches[0]) -> needs a comma
controller(Pod, writes=Writes(PODS, "get")) -> needs a comma
run(C, address=1, port=1) -> address must be
run(C, address="::") -> address needs a port
"""
CORRECT = """
pods.selected(None) == pods.labelled(None, "shop") == pods.labelled({"matchLabels": "a"}, "shop") == []
pods.selected({"matchExpressions": [{"key": "a", "operator": "NotIn", "values": ["b"]}]}) == pods.all()
pods.selected({"matchExpressions": [{"key": "a", "operator": "Exists"}]}) == []
given(C, []).answered({("/a", ""): 1}).ask(("/a", "")) == [1]
Watch(PODS, Pod, (NamedByLabel("a"),)).labels and not Watch(PODS, Pod, (ItsNamespace(),), counts=(Alike,)).labels
replace(C, catalog=True, ownership=True, reconcile=max).ownership
replace(C, watches=(Watch(PODS, Pod, (ItsController("Pod"), ItsController("Other"))),))
Writes(Resource("*", "*", "*", "*"), "escalate") and Writes(Resource("", "v1", "pods/log", "Pod"), "get")
Writes(Resource("apps", "v2", "deployments", "Deployment"), "get")
Writes(Resource("a.b", "v1", "pods", "Pod"), "get")
reference(NODES, None, "n", "u") == {"apiVersion": "v1", "kind": "Node", "name": "n", "uid": "u"}
Event({"name": "a"}, "A", "Done") and Event({"name": "a"}, "A b", "It is done") and Event({"name": "a"}, "A b", "done")
Write("deletecollection", PODS, "a", propagation="Background") and Write("deletecollection", NODES)
Write("delete", NODES, "ignored", "n", revision=3) and Write("absent", PODS, "a", "b", uid="u")
Write("patch", PODS, "a", "b", b"{}") and Write("patch", PODS, "a", "b", [{}], patch_type="json")
Write("create", NODES, "ignored", "web", item("Node", "web"))
Write("create", PODS, "a", "b", {"kind": "A"}, "eviction")
Write("create", PODS, "a", "b", {}).body == {"metadata": {"name": "b"}}
Write("create", PODS, "a", "b", {"metadata": {"generateName": "c"}}).body == {"metadata": {"generateName": "c"}}
Write("patch", PODS, "a", "b", {}).body == Write("apply", PODS, "a", "b", {}).body == {}
Write("create", PODS, "a", "", {}).body == {}
Plan(requeue_after=0.5, failed=list, executed=bool)
(write := own(POD, Service, {})).namespace + write.name == "shopweb"
(write := own(NODE, Node, item("Node", "a"), name="a")).namespace + write.name == "a"
own(POD, Service, {}, name="b").name == "b"
(write := own(NODE, Service, item("Service", "a"))).namespace + write.name == "shopa"
own(NODE, Service, {}, namespace="b").namespace == "b"
controller(Pod)(lambda row, views: 0).name == "<lambda>" and controller(Pod, name="a")(lambda row, views: 0).name == "a"
"""


def evaluate(code):
    return eval(code, vars(operators) | globals() | {"pods": given(C, [item("Pod", "web")])[Pod]})


@pytest.mark.parametrize("slip", SLIPS.strip().splitlines())
def test_a_slip_is_refused(slip, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", "/nowhere")
    code, message = slip.split(" -> ")
    with pytest.raises((TypeError, ValueError), match=re.escape(message)):
        evaluate(code)


@pytest.mark.parametrize("code", CORRECT.strip().splitlines())
def test_a_correct_call_is_accepted(code):
    assert evaluate(code)


def test_run_serves_with_its_options_and_logs(monkeypatch):
    steps = Mock()
    for name in ("log_to_stderr", "connect"):
        monkeypatch.setattr(operators, name, getattr(steps, name))
    monkeypatch.setattr(running, "Operator", steps.Operator)
    monkeypatch.setattr("knarr.controllers.runtime.main.run_in_new_loop", steps.run)
    operators.run(C, watch_namespace="shop", lease="lock", port=1, address="::1")
    assert [call[0] for call in steps.mock_calls] == ["log_to_stderr", "connect", "Operator", "Operator().serve", "run"]
    steps.Operator.assert_called_once_with([C], steps.connect(), "shop")
    steps.Operator().serve.assert_called_once_with(lease="lock", port=1, address="::1")


def test_only_an_owned_write_of_anothers_object_is_a_takeover():
    def plan_for(write, *owners):
        operator = controller(Pod, owns=[Service])(lambda *_: Plan([write]))
        objects = [item("Pod", "web", uid="u"), item("Service", "web", ownerReferences=owners)]
        return operator.reconcile(given(operator, objects), "shop/web", None)

    owned = own(POD, Service, {})
    assert plan_for(owned, *owned.body["metadata"]["ownerReferences"]).writes == [owned]
    for write in (replace(owned, body={}), replace(owned, verb="patch"), replace(owned, resource=WEBS)):
        assert plan_for(write).writes == [write]
    with pytest.raises(RuntimeError, match="the Service web exists, and does not belong to this object"):
        plan_for(owned)


def test_the_function_runs_only_for_living_objects_and_must_return_a_plan():
    def changed_plan(pod, _views):
        plan = Plan()
        plan.writes.append("write")
        return plan if pod.name == "changed" else None

    operator = controller(Pod)(changed_plan)
    leaving = item("Pod", "leaving", deletionTimestamp="2026-01-01T00:00:00Z")
    views = given(operator, [item("Pod", "web"), item("Pod", "changed"), leaving])
    assert operator.reconcile(views, "shop/gone", None) == operator.reconcile(views, "shop/leaving", None) == Plan()
    for name, message in (("web", "must return a Plan, not NoneType"), ("changed", "each item of Plan.writes")):
        with pytest.raises((TypeError, ValueError), match=message):
            operator.reconcile(views, f"shop/{name}", None)


def permissions(*controllers, **options):
    """Each rule as `NAMESPACE ROLE: RESOURCES VERBS`."""
    return [
        f"{role['metadata'].get('namespace', '*')} {role['metadata']['name']}: "
        + " ".join(",".join(rule[key]) for key in rule if key != "apiGroups")
        for role in roles(*controllers, **options)
        for rule in role.get("rules", ())
    ]


def test_roles_have_each_needed_rule_once_in_the_narrowest_scope():
    read, events = "get,list,watch", "events create,patch,update"
    assert permissions(controller(Pod, owns=[Service], name="c")(lambda *_: 0), C, lease="") == [
        "* c: services create,patch",
        f"* c: pods,services {read}",
        "* c: pods/status patch",
        "* c: pods/finalizers update",
        f"* c: {events}",
    ]
    assert permissions(replace(C, name="d", writes=(Writes(PODS, ()),)))[1:] == [
        f"* c: {events}",
        "* c: leases c,d create,get,update",
    ]
    extra = ({"nonResourceURLs": ["/a"], "verbs": ["get"]}, *[{"resources": ["a"], "verbs": ["use"]}] * 2)
    both = replace(C, watches=(*C.watches, Watch(NODES, Node, (Itself(),))), extra_rules=extra)
    assert permissions(both, watch_namespace="shop", lease="lock") == [
        f"shop c: pods {read}",
        "shop c: a use",
        f"shop c: {events}",
        "shop c: leases lock create,get,update",
        f"* c:shop: nodes {read}",
        "* c:shop: /a get",
        f"default c:shop: {events}",
    ]
    assert not [each for each in permissions(both, lease="") if not each.startswith("*")]
    reading = replace(C, watches=(*C.watches, Watch(NODES, Node)))
    assert not [each for each in permissions(reading, watch_namespace="shop") if each.startswith("default")]
    assert permissions(C, namespace="tools", lease="lock")[-1] == "kube-system c:tools: leases lock create,get,update"


SCHEMA = {
    "type": "object",
    "properties": {
        "map": {"type": "object", "additionalProperties": {"type": "integer"}},
        "free": {"type": "object", "additionalProperties": True},
        "kept": {"type": "object", "x-kubernetes-preserve-unknown-fields": True},
        "embedded": {"type": "object", "x-kubernetes-embedded-resource": True},
        "list": {"type": "array", "items": {"type": "object", "properties": {"key": {"type": "boolean"}}}},
        "selector": {"type": "object", "properties": {"matchLabels": {"type": "object"}}},
    },
}


def test_a_schema_gives_each_path_its_type():
    shape = shape_of(WEBS, SCHEMA)
    types = {"map['a.b']": "integer", "list[key=true].key": "boolean", "list[max]": "object", "metadata.name": "string"}
    types |= {"free.a.b": "any", "kept.a": "any", "embedded.a[b=c]": "any"}
    assert {path: shape.at(path).type for path in types} == types
    with pytest.raises(ValueError, match="no field 'kye'; did you mean 'key'"):
        shape.at("list[kye=a]")


class Web(Row):
    free: Annotated[Any, "free"]


@pytest.mark.parametrize(
    ("trigger", "problem"),
    [
        (operators.Every(Web), ""),
        (operators.Every(Web, ("free", "a")), ""),
        (operators.Every(Web, ("map.a", "a")), "must be a string to be looked up, but its type is integer"),
        (operators.SelectedBy(Web, "selector"), ""),
        (operators.SelectedBy(Web, "free"), ""),
        (operators.SelectedBy(Web, "selector", plain=True), "needs SelectedBy(..., plain=False)"),
    ],
)
def test_a_path_must_fit_its_use(trigger, problem):
    webs = Watch(WEBS, Web)
    problems = path_problems(replace(C, watches=(webs, Watch(PODS, Pod, (trigger,)))), webs, SCHEMA)
    assert [each.partition("of Web ")[2] for each in problems] == ([problem] if problem else [])


def test_a_field_whose_type_does_not_exist_at_run_time_names_its_row():
    class Priced(Row):
        cost: Annotated[Decimal, "spec.cost"]  # noqa: F821

    with pytest.raises(TypeError, match="Priced has a field of the type Decimal, which must be imported at run time"):
        paths_of(Priced)
