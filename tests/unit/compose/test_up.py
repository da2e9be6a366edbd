"""Goal: `up` changes only what differs and in order, `down` keeps the data, and neither touches others' objects.
Method: a control plane in this process, with hollow nodes."""

import itertools
import time

import pytest
from knarr import Cluster
from knarr.cli.compose.up import _explain
from knarr.client import HttpClient, load_kubeconfig, resources
from knarr.client.wire import Blocking, finish
from knarr.cluster.refusal import Refusal
from knarr.compose import going_back, removal
from knarr.compose.names import PART_OF, reference_to
from knarr.compose.progress import revision_of
from knarr.compose.service import Target
from knarr.compose.stored import DATA, RESOURCES, Stored
from knarr.compose.up import Output, Up
from knarr.compose.waiting import Clock, Failure, why
from knarr.conventions.rollouts import ROLLBACK_ON_FAILURE, ROLLED_BACK
from knarr.kits.objects import name_of

from tests.support.polling import eventually
from tests.unit.compose.projects import after, application, bind, volume

NAMESPACES = (f"shop-{number}" for number in itertools.count())
COMPLETED = "service_completed_successfully"
SERVER = {"healthcheck": {"test": ["CMD", "true"]}}  # Without a check, a container must first run for some seconds.


def task(code=0):
    return {"restart": "no", "annotations": {"knarr.dev/exit-code": str(code)}}


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as made:
        made.add_nodes(1)
        yield made


class Session:
    def __init__(self, cluster):
        client = HttpClient(load_kubeconfig(cluster.kubeconfig), wire=Blocking())
        self.stored = Stored(client, next(NAMESPACES), {PART_OF: "shop"})
        self.lines = []
        self.warnings = []

    def show(self, title, state):
        self.lines.append(f"{title} {state}")

    def up(self, services, inactive=(), directory=None, **rest):
        """Returns what it did to each service, in order."""
        self.lines = []
        run = Up(self.stored, application(services, **rest), inactive, Output(self.show, self.warnings.append))
        run.check(directory)
        run.run(120, Clock(sleep=lambda _: time.sleep(0.02)))
        actions = ("creating", "updating", "unchanged", "running again", "removed")
        return [line for line in self.lines if line.endswith(actions)]

    def objects(self, *kinds):
        return sorted(map(reference_to, self.stored.own(*kinds or RESOURCES)))


@pytest.fixture
def session(cluster):
    return Session(cluster)


def shop(release="1", code=0):
    return {
        "web": SERVER | after(COMPLETED, "migrate") | {"image": f"web:{release}"},
        "migrate": task(code) | after("service_healthy", "db"),
        "db": SERVER,
    }


def test_each_release_migrates_first_and_an_unchanged_project_is_left_alone(session):
    def check_order_and_show(title, state):
        if (title, state) == ("migrate", "creating"):
            assert session.stored.replica_sets()[0]["status"]["availableReplicas"] == 1
        if (title, state) == ("web", "creating"):
            assert session.stored.find("Job", "migrate")["status"]["succeeded"] == 1
        Session.show(session, title, state)

    session.show = check_order_and_show
    assert session.up(shop()) == ["db creating", "migrate creating", "web creating"]

    def versions():
        return [
            (each["metadata"]["uid"], each["metadata"].get("generation")) for each in session.stored.own(*RESOURCES)
        ]

    before = versions()
    assert session.up(shop()) == ["db unchanged", "migrate unchanged", "web unchanged"]
    assert versions() == before
    assert session.up(shop("2")) == ["db unchanged", "migrate running again", "web updating"]


def test_a_failed_migration_leaves_the_earlier_release_running_and_is_repeated(session):
    session.up(shop())
    for _ in range(2):
        with pytest.raises(Failure, match="migrate exited with code 3"):
            session.up(shop("2", code=3))
        assert "migrate running again" in session.lines
    assert "web:1" in str(session.stored.find("Deployment", "web"))
    assert going_back.undo_commands(session.stored) == []


def test_a_task_that_came_back_suspended_runs_again(session):
    """As after the undo of a deleted namespace."""
    session.up(shop())
    job = session.stored.find("Job", "migrate")
    session.stored.delete([job])
    eventually(lambda: not session.stored.remaining([job]))
    job["metadata"] = {key: job["metadata"][key] for key in ("name", "labels", "annotations")}
    job["spec"] |= {"suspend": True, "manualSelector": True}
    session.stored.create(job)
    assert session.up(shop()) == ["db unchanged", "migrate running again", "web unchanged"]


GONE = "db no longer has the volume data at /var/db, so it does not find its earlier data there"
NOT_KEPT = ". What it writes to /var/db is not kept"


@pytest.mark.parametrize(
    ("volumes", "warnings"),
    [
        ([volume("data", "/var/db"), volume("more", "/more")], []),
        ([volume("renamed", "/var/db")], [GONE + ". It gets the volume renamed"]),
        (
            [volume("data", "/var/db", volume={"subpath": "part"})],
            [GONE + ". It gets the directory part of the volume data"],
        ),
        ([volume("data", "/var")], [GONE + ". It gets the directory db of the volume data"]),
        ([volume("data", "/var/d")], [GONE + NOT_KEPT + ". The data is at /var/d"]),
        ([{"type": "tmpfs", "target": "/var/db"}], [GONE + NOT_KEPT]),
        ([], [GONE + NOT_KEPT]),
    ],
)
def test_up_warns_if_a_service_no_longer_mounts_its_data(session, volumes, warnings):
    session.up({"db": {"scale": 0, "volumes": [volume("data", "/var/db")]}})
    session.up({"db": {"scale": 0, "volumes": volumes}})
    assert [each for each in session.warnings if not each.startswith("no service uses")] == warnings


def test_a_volume_that_is_renamed_after_down_causes_a_warning(session):
    session.up({"db": {"scale": 0, "volumes": [volume("data")]}})
    removal.down(session.stored, None, session.show, 120)
    session.up({"db": {"scale": 0, "volumes": [volume("renamed")]}})
    assert session.warnings[0] == "the volume renamed starts empty, and nothing is copied from the volume data"


def test_an_inactive_profile_hides_no_renamed_volume_and_its_own_volume_is_left_out(session):
    kept = {"kept": {"scale": 0}}
    tool = {"scale": 0, "volumes": [volume("data"), volume("tools", "/tools")]}
    session.up(kept | {"db": {"scale": 0, "volumes": [volume("data")]}, "tool": tool})
    session.up(kept | {"store": {"scale": 0, "volumes": [volume("renamed")]}}, inactive=["tool"])
    assert session.warnings == ["the volume renamed starts empty, and nothing is copied from the volume data"]


def test_the_way_back_leads_to_what_last_worked_and_its_values_are_kept(session):
    def release(password, code):
        services = {
            "web": SERVER | {"environment": {"PW": password}},
            "last": task(code) | after("service_healthy", "web"),
        }
        return session.up(services, written={"web": SERVER, "last": {}})

    release("first", 0)
    for password in ("second", "third"):
        with pytest.raises(Failure):
            release(password, 1)
    command = f"knarr rollout undo deployment/web --to-revision=1 -n {session.stored.namespace}"
    assert going_back.undo_commands(session.stored) == [command]
    assert len(session.objects(*DATA)) == 3
    release("first", 0)
    assert len(session.objects(*DATA)) == 3 and going_back.undo_commands(session.stored) == []


def test_a_failed_release_offers_only_one_way_back(session, capsys):
    session.up({"web": SERVER | {"deploy": {"update_config": {"order": "start-first"}}}})
    web = session.stored.find("Deployment", "web")
    unschedulable = {"spec": {"nodeSelector": {"no": "node"}}}
    session.stored.patch(web, {"spec": {"progressDeadlineSeconds": 1, "template": unschedulable}})
    eventually(lambda: all(each in str(why(session.stored, web)) for each in ("knarr undo", "knarr rollout undo")))
    refusal = _explain(session.stored, Failure("web does not start", web))
    printed = capsys.readouterr().err
    assert "the last edit" in printed and "undo" not in printed
    assert refusal.hint.count("knarr rollout undo") == 1


def test_a_failed_service_is_rolled_back_only_if_its_file_asks_for_that(session):
    """A selector that no node matches stands for a release that does not work."""
    rolls_back = SERVER | {"deploy": {"update_config": {"failure_action": "rollback"}}}
    session.up({"web": rolls_back})
    good = session.stored.find("Deployment", "web")
    assert not going_back.roll_back(session.stored, good, Clock()), "there is no earlier version"
    session.stored.patch(good, {"spec": {"template": {"spec": {"nodeSelector": {"no": "node"}}}}})
    eventually(lambda: revision_of(session.stored.find("Deployment", "web")) == "2")
    assert going_back.roll_back(session.stored, good, Clock(now=lambda: 0, sleep=lambda _: time.sleep(0.02)))
    assert session.stored.find("Deployment", "web")["spec"] == good["spec"]
    assert going_back.undo_commands(session.stored) == []
    session.up({"web": SERVER})
    assert not {ROLLBACK_ON_FAILURE, ROLLED_BACK} & {
        *session.stored.find("Deployment", "web")["metadata"]["annotations"]
    }


def test_a_change_by_hand_is_reverted_but_a_restart_is_not(session):
    session.up({"web": SERVER})
    deployment = session.stored.find("Deployment", "web")
    restarted = {"annotations": {"kubectl.kubernetes.io/restartedAt": "then"}}
    session.stored.patch(deployment, {"spec": {"template": {"metadata": restarted}}})
    assert session.up({"web": SERVER}) == ["web unchanged"]
    session.stored.patch(deployment, {"spec": {"template": {"spec": {"hostname": "by-hand"}}}})
    assert session.up({"web": SERVER}) == ["web updating"]
    assert "by-hand" not in str(session.stored.find("Deployment", "web")["spec"])


def test_a_service_restarts_with_its_dependency_only_if_it_asks_for_that(session):
    def services(image):
        followers = {
            "asks": SERVER | after("service_started", "db", restart=True),
            "other": SERVER | after("service_started", "db"),
        }
        return {"db": SERVER | {"image": image}, **followers}

    session.up(services("db:1"))
    assert set(session.up(services("db:2"))) == {"db updating", "asks updating", "other unchanged"}
    assert set(session.up(services("db:2"))) == {"db unchanged", "asks unchanged", "other unchanged"}


def test_a_service_that_left_the_file_goes_last_and_one_of_another_profile_stays(session):
    with_secret = SERVER | {"environment": {"A": "b"}}
    session.up({"kept": SERVER, "old": with_secret, "tool": with_secret}, written={"kept": SERVER})
    assert session.up({"kept": SERVER, "new": SERVER}, inactive=["tool"]) == [
        "kept unchanged",
        "new creating",
        "old removed",
    ]
    assert not [name for name in session.objects() if "old" in name]
    assert {"deployment/tool", "service/tool"} < set(session.objects()) and len(session.objects("Secret")) == 1


def test_down_stops_in_order_and_deletes_volumes_only_when_asked(session):
    session.up({"db": {"scale": 0, "volumes": [volume("data")]}, "web": SERVER | after("service_started", "db")})
    session.lines = []
    assert removal.down(session.stored, None, session.show, 120) == ["data"]
    assert session.lines == ["web removed", "db removed"]
    assert session.objects() == ["persistentvolumeclaim/data"]

    session.up({"web": SERVER})
    assert session.warnings[0].startswith("no service uses the volume data, which keeps its files. To use them again")

    def decline(claims):
        raise Refusal(str(claims))

    with pytest.raises(Refusal, match="data"):
        removal.down(session.stored, decline, session.show, 120)
    assert "deployment/web" in session.objects()
    assert removal.down(session.stored, list, session.show, 120) == [] == session.objects()
    assert removal.down(session.stored, None, session.show, 120) is None


@pytest.mark.parametrize(
    ("services", "sections", "message"),
    [
        ({"other": SERVER}, {}, "with only other services: web"),
        ({"web": {"image": "web:2"}, "foreign": {}}, {}, "service/foreign in the namespace .* does not belong"),
        ({"web": {"image": "web:2"}, "bad": {"mem_limit": "1", "mem_reservation": "2"}}, {}, "rejects deployment/bad"),
        ({"web": {"volumes": [volume("old")]}}, {"volumes": {"old": {"external": True}}}, "external volume old is not"),
    ],
)
def test_a_refusal_changes_nothing(cluster, session, services, sections, message):
    session.up({"web": SERVER})
    metadata = {"name": "foreign", "namespace": session.stored.namespace, "labels": {PART_OF: "shop"}}
    cluster.client.create({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"clusterIP": "None"}})
    before = session.objects()
    with pytest.raises(Refusal, match=message):
        session.up(services, **sections)
    assert session.objects() == before and "web:1" in str(session.stored.find("Deployment", "web"))
    removal.down(session.stored, list, session.show, 120)
    assert name_of(session.stored.find("Service", "foreign")) == "foreign"


def test_a_bind_mount_does_not_move_to_another_node(session, tmp_path):
    services = {"db": {"scale": 0, "volumes": [bind(tmp_path)]}}
    session.up(services)
    with pytest.raises(Refusal, match=f"db has its data in {tmp_path} on the node node-0, and this is node-1"):
        session.up(services, target=Target(is_known=True, node="node-1"))


def test_a_renamed_service_leaves_its_volume_before_its_successor_starts(session):
    store = {"scale": 0, "volumes": [volume("data")]}
    session.up({"web": SERVER, "old": store})
    assert session.up({"web": SERVER, "new": store}) == ["old removed", "web unchanged", "new creating"]


def test_a_server_that_has_ended_starts_again(cluster, session):
    session.up({"web": task() | {"expose": ["80"]}})
    cluster.client.wait("job/web", namespace=session.stored.namespace, timeout=120)
    assert session.up({"web": task() | {"expose": ["80"]}}) == ["web running again"]


def test_a_project_in_another_directory_of_the_same_name_is_not_replaced(session, tmp_path):
    first, second = tmp_path / "a/shop", tmp_path / "b/shop"
    first.mkdir(parents=True)
    second.mkdir(parents=True)
    session.up({"web": SERVER}, directory=first)
    with pytest.raises(Refusal, match=f"was started in {first}"):
        session.up({"web": SERVER}, directory=second)
    first.rmdir()
    assert session.up({"web": SERVER}, directory=second) == ["web unchanged"]


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ({"volumes": [volume("data")]}, "the volume data .* belongs to the project other"),
        ({"cap_add": ["NET_ADMIN"]}, "rejects the pods of web: .*violates PodSecurity"),
        ({"x-knarr": {"host": "taken.example", "port": 80}}, "already serves taken.example"),
    ],
)
def test_what_would_fail_only_later_is_refused_first(cluster, session, keys, message):
    session.up({"web": SERVER})
    namespace = session.stored.namespace
    cluster.client.wait("serviceaccount/default", "create", namespace=namespace, timeout=120)
    level = {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}}
    finish(session.stored.client.patch(resources.NAMESPACES, namespace, level))
    theirs = application({"site": {"volumes": [volume("data")], "x-knarr": {"host": "taken.example", "port": 80}}})
    for item in theirs.objects():
        if item["kind"] in ("Ingress", "PersistentVolumeClaim"):
            item["metadata"]["labels"][PART_OF] = "other"
            session.stored.create(item)
    with pytest.raises(Refusal, match=message):
        session.up({"web": SERVER | keys})
    assert session.lines == []
