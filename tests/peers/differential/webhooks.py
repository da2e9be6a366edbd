"""Valid and invalid configurations of webhooks, which extend the table in `cases`."""

from collections.abc import Callable, Iterator
from typing import Any

Object = dict[str, Any]
Make = Callable[..., Object]

WEBHOOK: Object = {
    "name": "a.b.c",
    "clientConfig": {"service": {"name": "s", "namespace": "n"}},
    "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}],
    "admissionReviewVersions": ["v1"],
    "sideEffects": "None",
}
_BAD = {"matchExpressions": [{"key": "a", "operator": "Some"}]}


def _rule(**fields: Any) -> Object:
    rule = WEBHOOK["rules"][0]
    return {"webhooks__0__rules": [rule | fields]}


def _url(url: str) -> Object:
    return {"webhooks__0__clientConfig": {"url": url}}


def _service(**fields: Any) -> Object:
    return {"webhooks__0__clientConfig": {"service": {"name": "s", "namespace": "n"} | fields}}


CONFIGURATIONS: dict[str, Object] = {
    "plain": {},
    "nothing": {"webhooks": []},
    "names": {"webhooks__0__name": "a.b"},
    "no name": {"webhooks__0__name": ""},
    "bad name": {"webhooks__0__name": "A.b.c"},
    "twice": {"webhooks": [WEBHOOK, WEBHOOK]},
    "no rules": {"webhooks__0__rules": []},
    "empty rule": {"webhooks__0__rules": [{}]},
    "wildcards": _rule(operations=["*"], apiGroups=["*"], apiVersions=["*"], resources=["*/*"]),
    "more than wildcards": _rule(
        operations=["*", "CREATE"], apiGroups=["*", "apps"], apiVersions=["*", "v1"], resources=["*/*", "pods"]
    ),
    "operations": _rule(operations=["create", "CONNECT"]),
    "no version": _rule(apiVersions=[""]),
    "overlapping resources": _rule(resources=["pods/*", "pods/log", "*/scale", "deployments/scale", "", "*", "pods"]),
    "scope": _rule(scope="Namespaced"),
    "bad scope": _rule(scope="All"),
    "policies": {"webhooks__0__failurePolicy": "Maybe", "webhooks__0__matchPolicy": "Fuzzy"},
    "side effects": {"webhooks__0__sideEffects": "Some"},
    "no side effects": {"webhooks__0__sideEffects": None},
    "timeout": {"webhooks__0__timeoutSeconds": 31},
    "no timeout": {"webhooks__0__timeoutSeconds": 0},
    "selectors": {"webhooks__0__namespaceSelector": _BAD, "webhooks__0__objectSelector": _BAD},
    "no client": {"webhooks__0__clientConfig": {}},
    "both": _service() | {"webhooks__0__clientConfig__url": "https://a"},
    "url": _url("https://a:8443/b"),
    "bad url": _url("http://u:p@a/b?c=d#e"),
    "no host": _url("https:///b"),
    "no url": _url("a b"),
    "broken url": _url("https://a:b"),
    "service": _service(port=8443, path="/a/b"),
    "bad service": _service(name="", port=0),
    "no namespace": _service(namespace="", port=65536),
    "relative path": _service(path="a/b"),
    "bad path": _service(path="/a//B/"),
    "two slashes": _service(path="//"),
    "review versions": {"webhooks__0__admissionReviewVersions": ["v2", "v1beta1"]},
    "no review versions": {"webhooks__0__admissionReviewVersions": []},
    "unknown review versions": {"webhooks__0__admissionReviewVersions": ["v2", "V3", "v2"]},
    "conditions": {
        "webhooks__0__matchConditions": [
            {"name": "a", "expression": "object.metadata.name == 'a'"},
            {"name": "a", "expression": "1"},
            {"name": "_", "expression": "object..a"},
            {"name": "", "expression": ""},
        ]
    },
}


def webhooks(change: Make) -> Iterator[tuple[str, Object]]:
    for kind in ("ValidatingWebhookConfiguration", "MutatingWebhookConfiguration"):
        base = {
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": kind,
            "metadata": {"name": "w"},
            "webhooks": [WEBHOOK],
        }
        for name, places in CONFIGURATIONS.items():
            yield name, change(base, **places)
        yield "reinvocation", change(base, webhooks__0__reinvocationPolicy="Always")
