"""Goal: the daily commands of `knarr compose` touch the services that Docker Compose's would, in its order. Method:
the commands against hollow nodes. tests/cluster/examples has those that need real containers."""

import itertools
import json

import pytest
from knarr import Cluster
from knarr.codec import yaml_dump

from tests.support.clusters import KNARR, run
from tests.support.compose import knarr_compose, write_files

NAMES = (f"shop{number}" for number in itertools.count())
SERVER = {"image": "app:1", "restart": "always", "healthcheck": {"test": "true"}}
TASK = {"image": "app:1", "restart": "no", "annotations": {"knarr.dev/exit-code": "0"}}
SHOP = {
    "my_db": SERVER,
    "migrate": TASK | {"depends_on": {"my_db": {"condition": "service_healthy"}}},
    "web": SERVER | {"scale": 2, "depends_on": {"migrate": {"condition": "service_completed_successfully"}}},
    "proxy": SERVER | {"depends_on": {"web": {"condition": "service_started", "restart": True}}},
    "restore": TASK | {"profiles": ["tools"]},
}


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as made:
        made.add_nodes(1)
        yield made


class Project:
    def __init__(self, cluster, directory, services, **sections):
        self.name = next(NAMES)
        self.kubeconfig = str(cluster.kubeconfig)
        self.directory = write_files(
            directory / self.name, {"compose.yaml": yaml_dump({"services": services} | sections)}
        )

    def attempt(self, line):
        return knarr_compose(self.directory, *line.split(), KUBECONFIG=self.kubeconfig)

    def ok(self, line):
        done = self.attempt(line)
        assert done.code == 0, done.err
        return done

    def steps(self, line):
        return [" ".join(each.split()) for each in self.ok(line).err.splitlines()]

    def containers(self, flags=""):
        return list(map(json.loads, self.ok(f"ps --format json {flags}").out.splitlines()))

    def running(self):
        return [each["Service"] for each in self.containers("--status running")]

    def knarr(self, line):
        return run(KNARR, *line.split(), "-n", self.name, KUBECONFIG=self.kubeconfig)


def test_stop_and_start_keep_the_order_and_the_number_of_replicas(cluster, tmp_path):
    shop = Project(cluster, tmp_path, SHOP)
    shop.ok("--profile tools up --watch 0")
    assert shop.knarr("scale deployment/web --replicas=3").code == 0
    assert shop.steps("stop web") == shop.steps("stop web") == ["web stopped"]
    assert shop.running() == ["my_db", "proxy"]
    assert [(each["State"], each["Status"]) for each in shop.containers("-a web")] == [("exited", "Stopped")]
    assert shop.steps("stop") == ["proxy stopped", "web stopped", "migrate stopped", "my_db stopped"]
    assert shop.ok("ps -q").out == "" and shop.knarr("why").code == 0
    assert shop.steps("start web") == ["my_db started", "migrate started", "web started"]
    assert shop.running() == ["my_db", "web", "web", "web"]
    assert "restore started" not in shop.steps("start")
    shop.ok(f"-p {shop.name} stop my_db proxy")
    shop.ok("up --watch 0")
    assert shop.running() == ["my_db", "proxy", "web", "web"]
    assert "stopped-replicas" not in shop.knarr("get deployments -o json").out


def test_restart_replaces_a_service_and_those_that_ask_to_follow_it(cluster, tmp_path):
    shop = Project(cluster, tmp_path, SHOP)
    shop.ok("up --watch 0")
    before = {each["Name"] for each in shop.containers()}
    assert shop.steps("restart -t 0 web") == ["web restarted", "proxy restarted"]
    assert [each["Service"] for each in shop.containers() if each["Name"] in before] == ["my_db"]
    assert shop.steps("restart --no-deps web") == ["web restarted"]
    names = shop.ok("ps -q").out
    shop.ok("up --watch 0")
    assert shop.ok("ps -q").out == names


def test_a_server_without_restarts_is_stopped_and_started_too(cluster, tmp_path):
    shop = Project(cluster, tmp_path, {"db": SERVER | {"restart": "no"}, "none": SERVER | {"scale": 0}})
    shop.ok("up --watch 0")
    shop.ok("stop")
    assert shop.running() == [] and shop.knarr("why").code == 0
    assert shop.steps("start") == ["db started"] and shop.running() == ["db"]
    assert "none has no replicas" in shop.attempt("start none").err


def test_down_with_a_profile_leaves_the_services_and_volumes_of_other_profiles(cluster, tmp_path):
    def idle(*volumes, **keys):
        return SERVER | {"scale": 0, "volumes": [f"{each}:/{each}" for each in volumes]} | keys

    services = {"web": idle("shared"), "a": idle("own", profiles=["a"]), "b": idle("shared", profiles=["b"])}
    shop = Project(cluster, tmp_path, services, volumes={"shared": None, "own": None})
    shop.ok("--profile * up --watch 0")
    done = shop.ok("--profile a down -v --yes")
    assert done.out == f"{shop.name} is down, except for b; its volumes stay: shared\n"
    left = shop.knarr("get deployments,services,networkpolicies -o name").out.split()
    assert [each.partition("/")[2] for each in left] == ["b", "b", f"{shop.name}-project"]
    assert shop.ok("down").out == f"{shop.name} is down; its volumes stay: shared\n"


def test_what_cannot_work_is_refused_with_the_projects_own_names(cluster, tmp_path):
    shop = Project(cluster, tmp_path, {"web": SERVER, "tool": SERVER | {"profiles": ["tools"]}})
    assert "has no services" in shop.attempt("start").err
    shop.ok("up --watch 0")
    for line, code, message in (
        ("stop wbe", 1, "no such service: wbe\nhint: the project has tool, web"),
        ("start tool", 1, "tool does not exist"),
        ("stop -t 300 web", 1, "can only shorten the 10 seconds"),
        ("exec --index 2 web true", 1, "web has no running container number 2"),
        ("exec --user root web true", 2, "--user is not supported"),
        ("logs -n shop", 2, "Put -n NAMESPACE before `logs`"),
        ("ps --filter a=b", 2, "No such option"),
        ("stats", 2, f"`knarr top pods -n {shop.name}`"),
    ):
        done = shop.attempt(line)
        assert done.code == code and message in done.err, (line, done.err)
    assert shop.running() == ["web"]
