"""Goal: text that users choose stays text in the server's metrics and headers. Method: objects and requests with
quotes and line breaks wherever a name or message is shown."""

import re

from tests.api.teams import THINGS, ensure, named, send
from tests.support.polling import eventually
from tests.support.targets import Target

FORGED = 'x"} 1\r\nforged: 1'
LEVELS = "/apis/flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations"
SAMPLE = re.compile(r'\w+(\{\w+="[^"\\]*"(,\w+="[^"\\]*")*\})? \S+')


def metrics(target: Target) -> str:
    return target.http("GET", "/metrics", headers={"Accept": "*/*"}).body.decode()


def test_names_that_become_labels_are_validated(shared: Target) -> None:
    assert send(shared, "", f"POST {LEVELS}", named(FORGED, spec={"type": "Exempt"})).code == 422
    path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    spec = shared.get(f"{path}/things.teams.example")["spec"]
    version = spec["versions"][0] | {"name": FORGED, "storage": False}
    patch = {"spec": {"versions": [*spec["versions"], version]}}
    assert send(shared, "", f"PATCH {path}/things.teams.example", patch).code == 422
    for names, group in (({"plural": FORGED}, "other.example"), ({}, f"{FORGED}.example")):
        changed = spec | {"group": group, "names": spec["names"] | names}
        assert (
            send(shared, "", f"POST {path}", named(f"{changed['names']['plural']}.{group}", spec=changed)).code == 422
        )


def test_metrics_name_only_what_is_served(shared: Target) -> None:
    for path in (f"{THINGS}/namespaces/forged%22%0A/things/forged", f"{THINGS}/namespaces/a/things/mine/forged"):
        assert send(shared, 'forged"', f"GET {path}").code == 403
        assert send(shared, "root", f"GET {path}").code == 404
    samples = [line for line in metrics(shared).splitlines() if not line.startswith("#")]
    assert [line for line in samples if "forged" in line or not SAMPLE.fullmatch(line)] == []


def test_the_series_of_a_priority_level_end_with_it(shared: Target) -> None:
    ensure(shared, LEVELS, "passing", spec={"type": "Limited", "limited": {"limitResponse": {"type": "Reject"}}})
    eventually(lambda: 'priority_level="passing"' in metrics(shared))
    shared.http("DELETE", f"{LEVELS}/passing")
    eventually(lambda: 'priority_level="passing"' not in metrics(shared))


def test_a_warning_is_one_quoted_header(shared: Target) -> None:
    response = send(shared, "admin", "POST /api/v1/namespaces/a/configmaps", named("new") | {FORGED: 1})
    (warning,) = response.warnings
    assert re.fullmatch(r'299 - "([^"\\]|\\.)*forged([^"\\]|\\.)*"', warning) and "forged" not in response.headers
