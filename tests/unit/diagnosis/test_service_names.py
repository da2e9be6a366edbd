"""Goal: `why` names DNS names that get no address and Services that mix releases, but not what only looks like them.
Method: objects from memory."""

import pytest

from tests.unit.diagnosis.fake_api import FakeApi, container, pod, service, stored, workload


def findings(reason, *objects):
    diagnosis = FakeApi(objects).why()
    assert not diagnosis.unchecked and "CheckFailed" not in [each.reason for each in diagnosis.findings]
    return [each.severity for each in diagnosis.findings if each.reason == reason]


def configured(word, kind="Deployment", **spec):
    made = workload(kind, **spec)
    made["spec"]["template"]["spec"] = {"containers": [container(args=[word])]}
    return made


@pytest.mark.parametrize(
    ("target", "word", "expected"),
    [
        ("192.0.2.1", "wget -qO- http://db", ["error"]),
        ("192.0.2.1.", "--host=db.team.svc.cluster.local", ["error"]),
        ("192.0.2.1", "db:5432", ["error"]),
        ("192.0.2.1", "--name=db", ["warning"]),
        ("192.0.2.1", "http://db.example.com", ["warning"]),
        ("192.0.2.1", "postgres://db:secret@other/shop", ["warning"]),
        ("db.example.com", "http://db", []),
    ],
)
def test_an_address_as_external_name_is_an_error_if_a_workload_uses_the_name(target, word, expected):
    alias = stored("Service", "db", {"type": "ExternalName", "externalName": target})
    assert findings("ExternalNameIsAddress", alias, configured(word)) == expected


@pytest.mark.parametrize(
    ("service_name", "word", "expected"),
    [
        ("gone", "http://web-0.db:80", ["error"]),
        ("gone", "--peers=a=web-1.gone.team.svc:2380,b=x", ["error"]),
        ("gone", "http://$(POD_NAME).gone.$(NAMESPACE).svc.cluster.local:2380", ["error"]),
        ("gone", "http://web-${i}.db", ["error"]),
        ("", "http://web-0.db", ["error"]),
        ("other", "http://web-0.other", ["error"]),
        ("db", "http://web-0.db:80", []),
        ("gone", "http://db:80", []),
        ("gone", "/data/web-0.db", []),
        ("gone", "http://web-0.lan", []),
        ("gone", "http://web-0.db.elsewhere.svc", []),
    ],
)
def test_a_stateful_set_needs_its_service_only_if_the_names_of_its_pods_are_used(service_name, word, expected):
    stateful_set = configured(word, "StatefulSet", serviceName=service_name)
    assert findings("NoPodNames", stateful_set, service("db"), service("other", {"app": "other"})) == expected


@pytest.mark.parametrize(
    ("services", "expected"),
    [
        ([service("one-web"), service("two-web")], ["warning", "warning"]),
        ([service("one-web")], []),
        ([service("active"), service("preview")], []),
        ([service("one-web"), service("one-metrics")], []),
        ([service("one-web"), service("two-web", {"app": "web", "release": "two"})], []),
    ],
)
def test_two_releases_may_share_a_service_unless_each_has_its_own(services, expected):
    pods = [pod(each, metadata={"labels": {"app": "web", "release": each}}) for each in ("one", "two")]
    assert findings("SelectsOtherRelease", *services, *pods) == expected
