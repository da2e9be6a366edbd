"""Objects, good and bad, of FlowSchema and PriorityLevelConfiguration. The table of `cases` goes on here."""

from collections.abc import Callable, Iterator
from typing import Any

Object = dict[str, Any]
Make = Callable[..., Object]

VERSION = "flowcontrol.apiserver.k8s.io/v1"
BOB = {"kind": "User", "user": {"name": "bob"}}
PODS = {"verbs": ["*"], "apiGroups": [""], "resources": ["pods"], "namespaces": ["*"]}
PATHS = {"verbs": ["get"], "nonResourceURLs": ["/metrics"]}


def rule(**more: Any) -> list[Object]:
    return [{"subjects": [BOB], "resourceRules": [PODS], **more}]


def subject(**more: Any) -> list[Object]:
    return rule(subjects=[more])


SCHEMA: dict[str, Object] = {
    "plain": {},
    "generated": {"metadata": {"generateName": "s-"}, "spec__matchingPrecedence": None},
    "precedence": {"spec__matchingPrecedence": -1},
    "late": {"spec__matchingPrecedence": 10001},
    "first": {"spec__matchingPrecedence": 1},
    "no level": {"spec__priorityLevelConfiguration__name": ""},
    "bad level": {"spec__priorityLevelConfiguration__name": "A b"},
    "flows": {"spec__distinguisherMethod": {"type": "ByUser"}},
    "other flows": {"spec__distinguisherMethod": {"type": "ByMoon"}},
    "nobody": {"spec__rules": rule(subjects=[])},
    "nothing": {"spec__rules": rule(resourceRules=[])},
    "unknown subject": {"spec__rules": subject(kind="Robot")},
    "no user": {"spec__rules": subject(kind="User")},
    "empty user": {"spec__rules": subject(kind="User", user={"name": ""})},
    "two subjects": {"spec__rules": subject(kind="User", user={"name": "a"}, group={"name": "b"})},
    "group": {"spec__rules": subject(kind="Group", group={"name": "b"})},
    "no group": {"spec__rules": subject(kind="Group", serviceAccount={"name": "a", "namespace": "b"})},
    "account": {"spec__rules": subject(kind="ServiceAccount", serviceAccount={"name": "*", "namespace": "b"})},
    "bad account": {"spec__rules": subject(kind="ServiceAccount", serviceAccount={"name": "A", "namespace": "B"})},
    "no account": {"spec__rules": subject(kind="ServiceAccount", serviceAccount={})},
    "verbs": {"spec__rules": rule(resourceRules=[{**PODS, "verbs": ["get", "*"]}])},
    "other verbs": {"spec__rules": rule(resourceRules=[{**PODS, "verbs": ["look"]}])},
    "no resources": {"spec__rules": rule(resourceRules=[{"verbs": []}])},
    "stars": {"spec__rules": rule(resourceRules=[{**PODS, "apiGroups": ["*", "a"], "resources": ["*", "a"]}])},
    "namespaces": {"spec__rules": rule(resourceRules=[{**PODS, "namespaces": ["*", "a"]}])},
    "bad namespace": {"spec__rules": rule(resourceRules=[{**PODS, "namespaces": ["A"]}])},
    "cluster": {"spec__rules": rule(resourceRules=[{**PODS, "namespaces": [], "clusterScope": True}])},
    "paths": {"spec__rules": rule(nonResourceRules=[PATHS])},
    "no paths": {"spec__rules": rule(nonResourceRules=[{"verbs": ["get"]}])},
    "all paths": {"spec__rules": rule(nonResourceRules=[{"verbs": ["*"], "nonResourceURLs": ["*", "/"]}])},
    "bad paths": {
        "spec__rules": rule(
            nonResourceRules=[{**PATHS, "nonResourceURLs": ["", "/", "a", "/a b", "//", "/a*", "/a/*"]}]
        )
    },
}

QUEUING = {"queues": 10, "handSize": 2, "queueLengthLimit": 5}
LEVEL: dict[str, Object] = {
    "plain": {},
    "defaults": {"spec__limited": {"limitResponse": {"type": "Queue", "queuing": {}}}},
    "exempt": {"spec": {"type": "Exempt"}},
    "other type": {"spec__type": "Boundless"},
    "not limited": {"spec__limited": None},
    "both": {"spec__exempt": {}},
    "negative": {
        "spec__limited__nominalConcurrencyShares": -1,
        "spec__limited__lendablePercent": 101,
        "spec__limited__borrowingLimitPercent": -1,
    },
    "queues": {"spec__limited__limitResponse": {"type": "Queue", "queuing": QUEUING}},
    "no queues": {"spec__limited__limitResponse": {"type": "Queue"}},
    "rejecting queues": {"spec__limited__limitResponse": {"type": "Reject", "queuing": QUEUING}},
    "other response": {"spec__limited__limitResponse": {"type": "Shrug"}},
    "negative queues": {
        "spec__limited__limitResponse": {
            "type": "Queue",
            "queuing": {"queues": -1, "handSize": -1, "queueLengthLimit": -1},
        }
    },
    "many queues": {"spec__limited__limitResponse": {"type": "Queue", "queuing": {**QUEUING, "queues": 10_000_001}}},
    "large hand": {"spec__limited__limitResponse": {"type": "Queue", "queuing": {**QUEUING, "handSize": 11}}},
    "many hands": {
        "spec__limited__limitResponse": {"type": "Queue", "queuing": {**QUEUING, "queues": 1000, "handSize": 10}}
    },
}


def flow(change: Make) -> Iterator[tuple[str, Object]]:
    schema = {
        "apiVersion": VERSION,
        "kind": "FlowSchema",
        "metadata": {"name": "s"},
        "spec": {"matchingPrecedence": 7, "priorityLevelConfiguration": {"name": "exempt"}, "rules": rule()},
    }
    for name, places in SCHEMA.items():
        yield name, change(schema, **places)
    level = {
        "apiVersion": VERSION,
        "kind": "PriorityLevelConfiguration",
        "metadata": {"name": "l"},
        "spec": {"type": "Limited", "limited": {"nominalConcurrencyShares": 2, "limitResponse": {"type": "Reject"}}},
    }
    for name, places in LEVEL.items():
        yield name, change(level, **places)
