"""Goal: custom objects are served in every version that a webhook can make of them, as by Kubernetes. Method: a webhook
on loopback that splits `address: host:port` of v1 into two fields of v2. Only knarr asks about many objects at once,
and only there a failing webhook ends a watch at once."""

import json
import re
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from knarr import Cluster

from tests.api.webhooks import Review, Webhook, serving
from tests.support import targets
from tests.support.polling import eventually
from tests.support.targets import Answer, Target

NAMESPACE = "conversion"
DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
APPLY = {"Content-Type": "application/apply-patch+yaml"}
MERGE = {"Content-Type": "application/merge-patch+json"}

Object = dict[str, Any]


def convert(given: Object, wanted: str) -> Object:
    made = {**given, "apiVersion": wanted}
    if wanted.endswith("/v2") and "address" in made:
        made["host"], _, made["port"] = made.pop("address").partition(":")
    elif wanted.endswith("/v1") and "host" in made:
        made["address"] = f"{made.pop('host')}:{made.pop('port', '')}"
    return made


def converting(change: Callable[[Object, str], Object]) -> Callable[[Review], Review]:
    def answer(request: Review) -> Review:
        converted = [change(each, request["desiredAPIVersion"]) for each in request["objects"]]
        return {"result": {"status": "Success"}, "convertedObjects": converted}

    return answer


class Boats:
    """A kind with two versions, and requests for it."""

    def __init__(self, target: Target, webhook: Webhook, group: str) -> None:
        self.target = target
        self.webhook = webhook
        self.group = group
        self.definition = f"{DEFINITIONS}/boats.{group}"
        self.answer(converting(convert))

    def answer(self, answer: Callable[[Review], Review | None]) -> Object:
        """How the webhook answers from now on. Returns its `clientConfig`."""
        return self.webhook.on(f"/{self.group}", answer)

    def versions(self, stored: str) -> list[Object]:
        text = {"type": "string"}
        fields: dict[str, Object] = {"v1": {"address": text}, "v2": {"host": text, "port": text}}
        return [
            {
                "name": name,
                "served": True,
                "storage": name == stored,
                "schema": {"openAPIV3Schema": {"type": "object", "properties": properties}},
                "selectableFields": [{"jsonPath": f".{field}"} for field in properties],
            }
            for name, properties in fields.items()
        ]

    def define(self) -> None:
        client = self.answer(converting(convert))
        names = {"plural": "boats", "singular": "boat", "kind": "Boat", "listKind": "BoatList"}
        conversion = {"strategy": "Webhook", "webhook": {"clientConfig": client, "conversionReviewVersions": ["v1"]}}
        spec = {"group": self.group, "scope": "Namespaced", "names": names, "versions": self.versions("v1")}
        body = {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": f"boats.{self.group}"},
            "spec": spec | {"conversion": conversion},
        }
        self.target.post(DEFINITIONS, body)
        for version in ("v1", "v2"):
            eventually(lambda version=version: self.http("GET", version).code == 200)  # type: ignore[misc]

    def path(self, version: str, name: str = "", query: str = "") -> str:
        own = f"/apis/{self.group}/{version}/namespaces/{NAMESPACE}/boats"
        return f"{own}/{name}".rstrip("/") + (f"?{query}" if query else "")

    def http(self, method: str, version: str, name: str = "", body: Any = None, query: str = "", **more: Any) -> Answer:
        return self.target.http(method, self.path(version, name, query), body, **more)

    def make(self, version: str, name: str, **fields: Any) -> Answer:
        metadata = {"name": name, "labels": fields.pop("labels", {})}
        body = {"apiVersion": f"{self.group}/{version}", "kind": "Boat", "metadata": metadata}
        return self.http("POST", version, body=body | fields)

    def names(self, version: str, query: str = "") -> list[str]:
        return [each["metadata"]["name"] for each in self.http("GET", version, query=query).json()["items"]]

    def watch(self, version: str, count: int, query: str = "") -> Callable[[], list[Object]]:
        """Opens a watch. Returns a function that waits for its next `count` events."""
        connection = self.target.connect()
        connection.request("GET", self.path(version, query=f"watch=1&{query}"))
        stream = connection.getresponse()

        def events() -> list[Object]:
            try:
                return [json.loads(stream.readline()) for _ in range(count)]
            finally:
                connection.close()

        return events


@pytest.fixture(scope="module")
def target(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Target]:
    """Without the garbage collector and the namespace controller. They read every kind, and their conversions would be
    remembered and counted."""
    directory = tmp_path_factory.mktemp("target")
    if other := targets.given(directory):
        yield other
    else:
        with Cluster(controllers=("root_ca", "serviceaccount")) as made:
            yield Target(made.kubeconfig, directory)


@pytest.fixture(scope="module")
def webhook(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Webhook]:
    with serving(tmp_path_factory.mktemp("webhook")) as made:
        yield made


@pytest.fixture(scope="module", autouse=True)
def namespace(target: Target) -> Iterator[None]:
    target.namespace(NAMESPACE)
    yield
    target.drop(NAMESPACE)


@pytest.fixture
def boats(target: Target, webhook: Webhook, request: pytest.FixtureRequest) -> Iterator[Boats]:
    group = re.sub(r"[^a-z]+", "-", request.node.name.removeprefix("test_"))
    made = Boats(target, webhook, f"{group[:40].strip('-')}.example")
    made.define()
    webhook.asked.clear()
    yield made
    made.answer(converting(convert))
    target.http("DELETE", made.definition)


def shown(given: Object) -> Object:
    return {key: value for key, value in given.items() if key not in ("kind", "apiVersion", "metadata")}


def brief(event: Object) -> tuple[str, str, Object]:
    return event["type"], event["object"]["metadata"]["name"], shown(event["object"])


def test_an_object_has_a_form_in_every_version(boats: Boats) -> None:
    made = boats.make("v1", "a", address="x:1").json()
    seen = boats.http("GET", "v2", "a").json()
    assert (seen["apiVersion"], shown(seen)) == (f"{boats.group}/v2", {"host": "x", "port": "1"})
    assert {**seen["metadata"], "managedFields": 0} == {**made["metadata"], "managedFields": 0}
    seen["port"] = "2"
    assert shown(boats.http("PUT", "v2", "a", seen).json()) == {"host": "x", "port": "2"}
    assert shown(boats.http("GET", "v1", "a").json()) == {"address": "x:2"}
    assert shown(boats.http("PATCH", "v2", "a", {"host": "y"}, headers=MERGE).json()) == {"host": "y", "port": "2"}
    assert shown(boats.make("v2", "b", host="z", port="3").json()) == {"host": "z", "port": "3"}
    assert shown(boats.http("GET", "v1", "b").json()) == {"address": "z:3"}
    assert boats.http("DELETE", "v2", "a").code == 200
    assert boats.names("v1") == ["b"]


def test_the_webhook_is_asked_what_kubernetes_asks(boats: Boats) -> None:
    made = boats.make("v1", "a", address="x:1").json()
    boats.webhook.asked.clear()
    boats.http("GET", "v2", "a")
    _, review = boats.webhook.asked[0]
    uid = review["request"].pop("uid")
    assert re.fullmatch(r"[0-9a-f-]{36}", uid)
    del made["metadata"]["resourceVersion"]
    assert review == {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "ConversionReview",
        "request": {"desiredAPIVersion": f"{boats.group}/v2", "objects": [made]},
        "response": {"uid": "", "convertedObjects": None, "result": {"metadata": {}}},
    }


def test_a_list_is_one_question(boats: Boats) -> None:
    for index in range(20):
        boats.make("v1", f"b{index:02}", address=f"x:{index}")
    boats.webhook.asked.clear()
    items = boats.http("GET", "v2").json()["items"]
    assert [each["port"] for each in items] == [str(index) for index in range(20)]
    if not boats.target.foreign:
        assert len(boats.webhook.asked) == 1
    boats.webhook.asked.clear()
    assert boats.http("GET", "v2", "b07").json()["port"] == "7"
    assert len(boats.names("v2")) == 20
    if not boats.target.foreign:
        assert boats.webhook.asked == [], "all is known"


def test_objects_of_several_versions_are_listed_together(boats: Boats) -> None:
    boats.make("v1", "a", address="x:1")
    boats.target.http("PATCH", boats.definition, {"spec": {"versions": boats.versions("v2")}}, headers=MERGE)
    if boats.target.foreign:
        time.sleep(5)  # kube-apiserver changes the stored version after some time
    assert boats.make("v1", "b", address="y:2").code == 201
    assert [shown(each) for each in boats.http("GET", "v1").json()["items"]] == [{"address": "x:1"}, {"address": "y:2"}]
    expected = [{"host": "x", "port": "1"}, {"host": "y", "port": "2"}]
    assert [shown(each) for each in boats.http("GET", "v2").json()["items"]] == expected


def test_watches_show_their_version(boats: Boats) -> None:
    boats.make("v1", "a", address="x:1")
    events = boats.watch("v2", 4)
    boats.make("v1", "b", address="y:2")
    boats.http("PATCH", "v2", "b", {"port": "3"}, headers=MERGE)
    boats.http("DELETE", "v1", "b")
    assert [brief(event) for event in events()] == [
        ("ADDED", "a", {"host": "x", "port": "1"}),
        ("ADDED", "b", {"host": "y", "port": "2"}),
        ("MODIFIED", "b", {"host": "y", "port": "3"}),
        ("DELETED", "b", {"host": "y", "port": "3"}),
    ]


def test_objects_are_selected_by_the_fields_of_their_version(boats: Boats) -> None:
    for name, address in [("a", "x:1"), ("b", "y:1"), ("c", "x:2")]:
        boats.make("v1", name, address=address, labels={"name": name})
    assert boats.names("v2", "fieldSelector=host%3Dx") == ["a", "c"]
    assert boats.names("v2", "fieldSelector=host%3Dx&labelSelector=name%3Dc") == ["c"]
    assert boats.names("v1", "fieldSelector=address%3Dy:1") == ["b"]
    message = boats.http("GET", "v1", query="fieldSelector=host%3Dx").message
    assert message.endswith("field label not supported: host")
    events = boats.watch("v2", 4, "fieldSelector=host%3Dx")
    boats.http("PATCH", "v1", "b", {"address": "x:3"}, headers=MERGE)
    boats.http("PATCH", "v1", "a", {"address": "z:1"}, headers=MERGE)
    assert [brief(event)[:2] for event in events()] == [
        ("ADDED", "a"),
        ("ADDED", "c"),
        ("ADDED", "b"),
        ("DELETED", "a"),
    ]


def test_owners_keep_their_version(boats: Boats) -> None:
    def apply(version: str, manager: str, fields: Object, query: str = "") -> Answer:
        body = {"apiVersion": f"{boats.group}/{version}", "kind": "Boat", "metadata": {"name": "a"}} | fields
        return boats.http("PATCH", version, "a", body, f"fieldManager={manager}{query}", headers=APPLY)

    assert apply("v1", "one", {"address": "x:1"}).code == 201
    answer = apply("v2", "two", {"host": "y", "port": "1"})
    assert answer.code == 409
    assert answer.message == 'Apply failed with 1 conflict: conflict with "one": .address'
    forced = apply("v2", "two", {"host": "y", "port": "1"}, "&force=true").json()
    assert shown(forced) == {"host": "y", "port": "1"}
    owners = [(each["manager"], each["apiVersion"].split("/")[1]) for each in forced["metadata"]["managedFields"]]
    assert owners == [("two", "v2")]
    assert shown(apply("v2", "two", {"host": "y"}).json()) == {"host": "y", "port": ""}


def test_a_webhook_decides_only_labels_and_annotations(boats: Boats) -> None:
    def relabel(given: Object, wanted: str) -> Object:
        metadata = given["metadata"] | {
            "labels": {"version": wanted.split("/")[1]},
            "generation": 99,
            "finalizers": ["a/b"],
        }
        return convert(given, wanted) | {"metadata": metadata}

    boats.answer(converting(relabel))
    boats.make("v1", "a", address="x:1", labels={"old": "1"})
    metadata = boats.http("GET", "v2", "a").json()["metadata"]
    assert (metadata["labels"], metadata["generation"], "finalizers" in metadata) == ({"version": "v2"}, 1, False)
    assert boats.names("v2", "labelSelector=version%3Dv2") == ["a"]
    assert boats.names("v2", "labelSelector=old") == []


@pytest.mark.parametrize(
    ("answer", "why"),
    [
        (lambda _: None, r'failed: an error on the server ("out of order") has prevented the request from succeeding'),
        (lambda _: {"result": {"status": "Failure", "message": "no"}}, "failed: no"),
        (lambda _: {"uid": "1", "result": {"status": "Success"}}, 'failed: expected response.uid="UID", got "1"'),
        (lambda _: {"result": {"status": "Success"}, "convertedObjects": []}, "returned 0 objects, expected 1"),
        (
            converting(lambda given, _: given),
            "returned invalid object at index 0: invalid groupVersion (expected GROUP/v2, received GROUP/v1)",
        ),
        (
            converting(lambda given, wanted: convert(given, wanted) | {"metadata": {"name": "b"}}),
            "returned invalid object: must have the same name: a != b",
        ),
        (
            converting(
                lambda given, wanted: (
                    convert(given, wanted) | {"metadata": given["metadata"] | {"labels": {"a": "b c"}}}
                )
            ),
            'returned invalid metadata: metadata.labels: Invalid value: "b c": a valid label must be an empty string '
            "or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric "
            "character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for validation is "
            "'(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')",
        ),
    ],
    ids=["broken", "refused", "foreign", "nothing", "version", "name", "label"],
)
def test_a_wrong_answer_is_an_error(boats: Boats, answer: Any, why: str) -> None:
    boats.make("v1", "a", address="x:1")
    boats.answer(answer)
    begin = f"conversion webhook for {boats.group}/v1, Kind=Boat "
    found = boats.http("GET", "v2", "a")
    message = re.sub(r'(?<=response.uid=")[0-9a-f-]{36}', "UID", found.message).replace(boats.group, "GROUP")
    assert (found.code, message) == (500, (begin + why).replace(boats.group, "GROUP"))
    assert "reason" not in found.json()


def test_only_what_needs_the_webhook_fails_with_it(boats: Boats) -> None:
    boats.make("v1", "a", address="x:1")
    assert boats.names("v2") == ["a"]  # remembered, so the first event does not need the webhook
    events = boats.watch("v2", 2)
    if boats.target.foreign:
        time.sleep(1)
    boats.answer(lambda _: None)
    assert boats.http("PATCH", "v1", "a", {"address": "y:1"}, headers=MERGE).code == 200
    assert boats.names("v1") == ["a"]
    assert boats.make("v2", "b", host="z", port="1").code == 500
    if not boats.target.foreign:
        assert boats.http("GET", "v2").code == 500
        first, last = events()
        assert (first["type"], last["type"], last["object"]["code"]) == ("ADDED", "ERROR", 500)
        assert last["object"]["message"].startswith(f"conversion webhook for {boats.group}/v1, Kind=Boat failed: ")
    boats.answer(converting(convert))
    eventually(lambda: boats.http("GET", "v2").code == 200)
    assert boats.names("v2") == ["a"]


def test_the_webhook_may_ask_the_server(boats: Boats) -> None:
    """More questions at once than the server has threads, each of which waits for other requests."""

    def ask(given: Object, wanted: str) -> Object:
        connection = boats.target.connect()
        for path in (f"/api/v1/namespaces/{NAMESPACE}", boats.path("v1"), boats.path("v1", given["metadata"]["name"])):
            connection.request("GET", path)
            answer = connection.getresponse()
            answer.read()
            assert answer.status == 200
        connection.close()
        return convert(given, wanted)

    for index in range(16):
        boats.make("v1", f"b{index}", address=f"x:{index}")
    boats.answer(converting(ask))

    def get(index: int) -> Any:
        connection = boats.target.connect()
        connection.request("GET", boats.path("v2", f"b{index}"))
        found = json.loads(connection.getresponse().read())
        connection.close()
        return found.get("port", found)

    with ThreadPoolExecutor(16) as pool:
        assert list(pool.map(get, range(16))) == [str(index) for index in range(16)]
