"""Goal: the Prometheus operator runs a Prometheus that scrapes knarr, and an undo brings a deleted one back with its
samples. Method: the operator's bundle. The claim is set to go with its StatefulSet, so each deletion takes the data."""

import itertools
import re
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest

from tests.manual.operators.images import program_image, programs, source
from tests.manual.operators.site import ACCIDENTS, Site, new_site, wait
from tests.support.programs import program

IMAGE = "operators.test/prometheus:test"
OBJECTS = (Path(__file__).parent / "prometheus.yaml").read_text()
NUMBERS = itertools.count(1)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory, images: Path) -> Iterator[Site]:
    bundle = (source("prometheus-operator") / "bundle.yaml").read_text()
    (operator,) = re.findall(r"image: (quay\.io/\S+)", bundle)
    (reloader,) = re.findall(r"--prometheus-config-reloader=(\S+)", bundle)
    with new_site(tmp_path_factory.mktemp("prom"), images) as made:
        made.load(
            program_image(operator, programs() / "prometheus-operator", "/bin/operator"),
            program_image(reloader, programs() / "prometheus-config-reloader", "/bin/prometheus-config-reloader"),
            program_image(IMAGE, program("prometheus"), "/bin/prometheus"),
        )
        made.install(bundle)
        yield made


@pytest.fixture
def namespace(site: Site) -> Iterator[str]:
    """It has a Prometheus that scrapes the API server and the node."""
    version = program("prometheus").parent.name.removeprefix("prometheus-")
    with site.namespace(f"monitoring-{next(NUMBERS)}") as name:
        site.wait_for_deployment("default", "prometheus-operator")
        site.apply(name, OBJECTS.replace("NAMESPACE", name).replace("IMAGE", IMAGE).replace("VERSION", version))
        wait_for_scrapes(site, name)
        yield name


def query(site: Site, namespace: str, expression: str, moment: float) -> list[Any]:
    path = f"/api/v1/namespaces/{namespace}/pods/prometheus-main-0:9090/proxy/api/v1/query"
    return list(site.get(f"{path}?{urlencode({'query': expression, 'time': moment})}")["data"]["result"])


def wait_for_scrapes(site: Site, namespace: str) -> None:
    """Wait until each target has been scraped with success, from now on."""
    expression = f"up == 1 and timestamp(up) > {time.time()}"

    def jobs() -> set[str]:
        return {each["metric"]["job"] for each in query(site, namespace, expression, time.time())}

    wait(lambda: jobs() == {"kubernetes", "kubelet"})


def test_prometheus_scrapes_the_api_server_and_the_node(site: Site, namespace: str) -> None:
    for metric in ("apiserver_request_total", "kubelet_running_pods"):
        assert query(site, namespace, metric, time.time())


@pytest.mark.parametrize("accident", ACCIDENTS)
def test_an_undo_brings_back_the_samples(site: Site, namespace: str, accident: str) -> None:
    moment = time.time()
    wait_for_scrapes(site, namespace)  # Each scrape that began before the moment has ended then.
    samples = query(site, namespace, "scrape_duration_seconds[1h]", moment)
    assert len(samples) == 2

    match accident:
        case "object":
            site.delete("prometheus", "main", "-n", namespace)
        case "namespace":
            site.delete("namespace", namespace)
        case "operator":
            site.delete_operator()
    wait(lambda: not site.pods(namespace) and not site.claims(namespace))
    site.undo()

    wait_for_scrapes(site, namespace)
    assert query(site, namespace, "scrape_duration_seconds[1h]", moment) == samples
