"""Goal: a ResourceClaim's allocation and each driver's devices need their own permissions, as in Kubernetes.
Method: dry runs; with TARGET_KUBECONFIG, against a throwaway kube-apiserver."""

import pytest

from tests.api.teams import CONTAINER, NODE, Object, ensure, grant, headers_of, pod_token, rule, send
from tests.support.polling import eventually
from tests.support.targets import Target

CLAIMS = "/apis/resource.k8s.io/v1/namespaces/a/resourceclaims"
FIRST, SECOND = ({"driver": driver, "pool": "p", "device": "d"} for driver in ("a.example", "b.example"))
STATUS = rule("patch", "resourceclaims/status")
RESERVED = {"reservedFor": [{"resource": "pods", "name": "p", "uid": "u"}]}


@pytest.fixture(scope="module", autouse=True)
def _claims(shared: Target) -> None:
    """Each node has a claim of its name, with a status from the second driver."""
    for node in ("mine", "other"):
        ensure(
            shared, CLAIMS, node, spec={"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "c"}}]}}
        )
        term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}
        results = [device | {"request": "r"} for device in (FIRST, SECOND)]
        allocation = {"devices": {"results": results}, "nodeSelector": {"nodeSelectorTerms": [term]}}
        body = {"status": {"allocation": allocation, "devices": [SECOND]}}
        response = shared.http("PATCH", f"{CLAIMS}/{node}/status", body, headers=headers_of("", "PATCH"))
        assert response.code == 200, response.body
    grant(shared, "binder", STATUS, rule("patch", "resourceclaims/binding"))
    grant(shared, "driver", STATUS, rule("arbitrary-node:patch", "resourceclaims/driver", resourceNames=["a.example"]))


@pytest.mark.parametrize(
    ("user", "status", "missing"),
    [
        ("binder", RESERVED, ""),
        ("binder", {"allocation": None, "devices": None}, ""),
        ("binder", {"devices": [FIRST, SECOND]}, 'driver", verb="[arbitrary-node:patch]" permission: resourceclaims'),
        ("admin", RESERVED, 'binding", verb="patch" permission: resourceclaims.resource.k8s.io is forbidden'),
        ("driver", {"allocation": None, "devices": None}, "status.allocation: Forbidden: changing status.allocation"),
        ("driver", {"devices": [FIRST, SECOND]}, ""),
        ("driver", {"devices": [FIRST]}, '"b.example" is forbidden'),
        ("driver", {"devices": [SECOND | {"data": {"a": 1}}]}, '"b.example" is forbidden'),
    ],
)
def test_each_part_of_the_status_needs_its_permission(shared: Target, user: str, status: Object, missing: str) -> None:
    response = send(shared, user, f"PATCH {CLAIMS}/mine/status", {"status": status})
    assert response.code == (422 if missing else 200), response.body
    assert missing in response.json().get("message", "")


def test_a_drivers_pod_changes_only_the_claims_of_its_node(shared: Target) -> None:
    grant(shared, "system:serviceaccount:a:mine", STATUS, rule("associated-node:patch", "resourceclaims/driver"))
    body, options = {"status": {"devices": [FIRST]}}, {"headers": headers_of("", "PATCH"), "token": pod_token(shared)}
    for node, code in (("mine", 200), ("other", 422)):
        assert shared.http("PATCH", f"{CLAIMS}/{node}/status?dryRun=All", body, **options).code == code


def test_a_node_reads_the_claims_that_the_status_of_its_pod_gains(shared: Target) -> None:
    pods = "/api/v1/namespaces/a/pods"
    container = CONTAINER | {"resources": {"limits": {"a.example/gpu": "1"}}}
    entry = {"name": "gpu", "resourceClaimTemplateName": "gpu"}
    ensure(shared, pods, "claimer", spec={"nodeName": "mine", "containers": [container], "resourceClaims": [entry]})
    mappings = [{"containerName": "c", "resourceName": "a.example/gpu", "requestName": "r"}]
    statuses = {
        "generated": {"resourceClaimStatuses": [{"name": "gpu", "resourceClaimName": "generated"}]},
        "extended": {"extendedResourceClaimStatus": {"resourceClaimName": "extended", "requestMappings": mappings}},
    }
    for name, status in statuses.items():
        assert send(shared, NODE, f"GET {CLAIMS}/{name}").code == 403
        assert send(shared, NODE, f"PATCH {pods}/claimer/status", {"status": status}).code == 403
        shared.http("PATCH", f"{pods}/claimer/status", {"status": status}, headers=headers_of("", "PATCH"))
        eventually(lambda name=name: send(shared, NODE, f"GET {CLAIMS}/{name}").code == 404)
    shared.http("DELETE", f"{pods}/claimer?gracePeriodSeconds=0")
