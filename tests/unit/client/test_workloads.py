"""Goal: a workload stands for the pod, container and port that kubectl would choose. Method: tables."""

import pytest
from knarr.client import workloads
from knarr.client.errors import InputError
from knarr.client.workloads import exec_sort_key, logs_sort_key


def at(minute):
    return f"2026-01-01T00:{minute:02}:00Z"


def pod(node="n", phase="Running", ready="True", since=5, restarts=(0,), sidecar=(), init=0, created=1, deleted=None):
    sidecars = [{"name": f"s{n}", "restartPolicy": "Always", "restartCount": count} for n, count in enumerate(sidecar)]
    inits = [{"name": "init", "restartCount": init}, *sidecars]
    conditions = [
        {"type": "PodScheduled", "status": "True", "lastTransitionTime": at(0)},
        {"type": "Ready", "status": ready, "lastTransitionTime": since and at(since)},
    ]
    return {
        "metadata": {"creationTimestamp": at(created), "deletionTimestamp": deleted and at(deleted)},
        "spec": {"nodeName": node, "initContainers": inits},
        "status": {
            "phase": phase,
            "conditions": conditions,
            "containerStatuses": [{"restartCount": count} for count in restarts],
            "initContainerStatuses": inits,
        },
    }


BOTH = [
    (pod(created=9), pod(node="")),
    (pod(created=9), pod(phase="Unknown")),
    (pod(phase="Unknown", created=9), pod(phase="Pending")),
    (pod(created=9), pod(ready="False", since=1)),
    (pod(since=2, created=9), pod(since=3)),
    (pod(created=9), pod(since=None)),
    (pod(init=5), pod(created=2)),
    (pod(), pod(created=2, init=5)),
]


@pytest.mark.parametrize(
    ("key", "better", "worse"),
    [
        *((key, *pair) for key in (logs_sort_key, exec_sort_key) for pair in BOTH),
        (logs_sort_key, pod(restarts=(0, 3), created=9), pod(restarts=(1, 2))),
        (logs_sort_key, pod(sidecar=(0, 3), created=9), pod(sidecar=(1, 2))),
        (logs_sort_key, pod(phase="Failed", created=9), pod(phase="Unknown")),
        (exec_sort_key, pod(restarts=(1, 2), created=9), pod(restarts=(0, 3))),
        (exec_sort_key, pod(sidecar=(1, 2), created=9), pod(sidecar=(0, 3))),
        (exec_sort_key, pod(phase="Unknown", created=9), pod(phase="Failed")),
        (exec_sort_key, pod(created=9), pod(deleted=30)),
        (exec_sort_key, pod(deleted=40, created=9), pod(deleted=30)),
    ],
)
def test_the_better_pod_comes_first(key, better, worse):
    assert key(better) < key(worse)


SEVERAL = {
    "containers": [{"name": "app", "ports": [{"containerPort": 1}, {"name": "http", "containerPort": 8080}]}],
    "initContainers": [{"name": "proxy", "ports": [{"name": "admin", "containerPort": 9000}]}],
    "ephemeralContainers": [{"name": "debug"}],
}
NOTE = 'Defaulted container "app" out of: app, debug (ephem), proxy (init)'


@pytest.mark.parametrize(
    ("spec", "annotation", "chosen", "notes"),
    [
        ({"containers": [{"name": "app"}]}, None, "app", []),
        (SEVERAL, None, "app", [NOTE]),
        (SEVERAL, "debug", "debug", []),
        (SEVERAL, "missing", "app", [NOTE]),
    ],
)
def test_the_default_container_is_the_annotated_or_the_first_one(spec, annotation, chosen, notes):
    item, said = {"metadata": {"annotations": {workloads.DEFAULT_CONTAINER: annotation}}, "spec": spec}, []
    assert workloads.default_container(item, said.append) == workloads.default_container(item, None) == chosen
    assert said == notes


def target_port(target, number=80, **spec):
    ports = [{"port": 79, "targetPort": 1}, {"port": 80, "targetPort": target}]
    service = {"metadata": {"name": "web"}, "spec": {"ports": ports, **spec}}
    return workloads.target_port(service, number, {"metadata": {"name": "p"}, "spec": SEVERAL})


def test_a_services_port_leads_to_a_containers():
    assert [target_port(each) for each in (None, 81, "http", "admin")] == [80, 81, 8080, 9000]
    assert target_port("http", clusterIP="None") == 80
    with pytest.raises(InputError, match="Pod 'p' does not have a named port 'other'"):
        target_port("other")
    with pytest.raises(InputError, match="Service web does not have a service port 5"):
        target_port(81, 5)


def selector_of(kind, selector):
    item = {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "web"}, "spec": {"selector": selector}}
    return workloads.selector_of(item)


def test_each_kind_has_its_form_of_selector():
    assert selector_of("Deployment", {"matchLabels": {"a": "b"}}) == "a=b"
    assert selector_of("Service", {"a": "b"}) == selector_of("ReplicationController", {"a": "b"}) == "a=b"
    assert selector_of("Job", None) == selector_of("Job", {"matchLabels": {}})
    with pytest.raises(InputError, match="Service is defined without a selector"):
        selector_of("Service", None)
    with pytest.raises(InputError, match=r"selector for \*v1.Secret not implemented"):
        selector_of("Secret", None)
