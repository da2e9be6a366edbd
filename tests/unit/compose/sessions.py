"""Runs `compose up` against a control plane in this process, with hollow nodes."""

import itertools

import pytest
from knarr import Cluster
from knarr.client import HttpClient, load_kubeconfig
from knarr.client.wire import Blocking
from knarr.compose import waiting
from knarr.compose.convert import convert
from knarr.compose.names import PART_OF, reference_to
from knarr.compose.preparation import Prepared, check_project
from knarr.compose.request import Output, Request, selected_part
from knarr.compose.stored import RESOURCES, WORKLOADS, Stored
from knarr.compose.up import release_project
from knarr.kits.objects import name_of
from knarr.releasing.change import Options

from tests.unit.compose.projects import ON_A_NODE, project

NAMESPACES = (f"shop-{number}" for number in itertools.count())


class Session:
    def __init__(self, cluster):
        client = HttpClient(load_kubeconfig(cluster.kubeconfig), wire=Blocking())
        self.stored = Stored(client, next(NAMESPACES), {PART_OF: "shop"})
        self.lines = []
        self.warnings = []

    def show(self, title, state):
        self.lines.append(f"{title} {state}")

    def up(self, services, named=(), *, directory=None, with_dependencies=True, accept=(), **rest):
        """Returns what it did to each service, in order."""
        self.lines = []
        whole = project(services, **rest)
        request = Request(project=whole, services=named, directory=directory, with_dependencies=with_dependencies)
        selected = selected_part(convert(whole, ON_A_NODE), request, set(map(name_of, self.stored.own(*WORKLOADS))))
        check_project(self.stored, request, selected)
        options = Options(timeout_seconds=120, watch_seconds=0, accept=accept)
        output = Output(self.show, self.warnings.append)
        self.change = release_project(self.stored, lambda: Prepared(selected), request, output, options)
        actions = ("creating", "updating", "unchanged", "running again", "removed")
        return [line for line in self.lines if line.endswith(actions)]

    def hidden_data(self):
        return [text for _, text in self.change.differences.hidden_data]

    def images(self):
        workloads = self.stored.own("Deployment")
        return {name_of(each): each["spec"]["template"]["spec"]["containers"][0]["image"] for each in workloads}

    def objects(self, *kinds):
        return sorted(map(reference_to, self.stored.own(*kinds or RESOURCES)))


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as made:
        made.add_nodes(1)
        yield made


@pytest.fixture
def planning_session(cluster, monkeypatch):
    monkeypatch.setattr(waiting, "POLL_SECONDS", 0.1)  # Controllers delay a status by as much.
    return Session(cluster)
