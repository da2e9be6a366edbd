"""Goal: `up` changes only what differs and in order, `down` keeps the data, and neither touches others' objects.
Method: a control plane in this process, with hollow nodes."""

from contextlib import suppress

import pytest
from knarr import Cluster
from knarr.client import resources
from knarr.client.errors import AlreadyExists
from knarr.client.wire import finish
from knarr.cluster.refusal import Refusal
from knarr.compose import progress, removal, waiting
from knarr.compose.names import PART_OF
from knarr.compose.preparation import Prepared
from knarr.compose.progress import Progress
from knarr.compose.request import Output, Request
from knarr.compose.stored import RESOURCES
from knarr.compose.up import Up
from knarr.conventions.faults import ObjectRef
from knarr.diagnosis.pod_facts import Listener
from knarr.kits.objects import annotations_of, name_of
from knarr.planning.rehearsal import rehearse
from knarr.releasing.errors import ReleaseFailed
from knarr.releasing.survey import Survey
from knarr.releasing.trials import Trials

from tests.support.plans import skip_plans
from tests.support.polling import eventually
from tests.unit.compose.projects import after, application, port, project, volume
from tests.unit.compose.sessions import Session
from tests.unit.compose.sessions import cluster as cluster
from tests.unit.compose.sessions import planning_session as planning_session

COMPLETED = "service_completed_successfully"
SERVER = {"healthcheck": {"test": ["CMD", "true"]}}  # Without a check, a container must first run for some seconds.


def task(code=0):
    return {"restart": "no", "annotations": {"knarr.dev/exit-code": str(code)}}


@pytest.fixture
def session(planning_session, monkeypatch):
    skip_plans(monkeypatch)
    return planning_session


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
        with pytest.raises(ReleaseFailed, match="migrate exited with code 3"):
            session.up(shop("2", code=3))
        assert "migrate running again" in session.lines
    assert "web:1" in str(session.stored.find("Deployment", "web"))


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


GONE = "it no longer has the volume data at /var/db, so it does not find its earlier data there"
UNUSED = "no service uses it, and nothing is copied to the volume renamed, which starts empty"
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
def test_up_notices_if_a_service_no_longer_mounts_its_data(session, volumes, warnings):
    session.up({"db": {"scale": 0, "volumes": [volume("data", "/var/db")]}})
    session.up({"db": {"scale": 0, "volumes": volumes}}, accept=["data-hidden"])
    assert session.hidden_data() == warnings


def test_a_volume_that_is_renamed_after_down_stops_the_release_unless_that_is_accepted(planning_session):
    session = planning_session
    session.up({"db": {"scale": 0, "volumes": [volume("data")]}})
    removal.down(session.stored, None, session.show, 120)
    renamed = {"db": {"scale": 0, "volumes": [volume("renamed")]}}
    with pytest.raises(ReleaseFailed, match=f"^the volume data: {UNUSED}\n"):
        session.up(renamed)
    assert session.objects() == ["persistentvolumeclaim/data"]
    assert session.up(renamed, accept=["data-hidden"]) == ["db creating"]


def test_a_refusal_for_hidden_data_names_the_service_once(planning_session):
    planning_session.up({"db": {"scale": 0, "volumes": [volume("data", "/var/db")]}})
    with pytest.raises(ReleaseFailed, match=f"^db: {GONE}"):
        planning_session.up({"db": {"scale": 0, "volumes": [volume("renamed", "/var/db")]}})


def test_a_volume_that_a_task_has_filled_may_get_another_path_in_its_server(planning_session):
    """The manual copies data from Docker in this way."""
    planning_session.up({"db": task() | {"volumes": [volume("data", "/new")]}})
    planning_session.up({"db": {"scale": 0, "volumes": [volume("data", "/var/db")]}})
    assert planning_session.hidden_data() == []


def test_an_inactive_profile_hides_no_renamed_volume_and_its_own_volume_is_left_out(session):
    kept = {"kept": {"scale": 0}}
    tool = {"scale": 0, "volumes": [volume("data"), volume("tools", "/tools")]}
    session.up(kept | {"db": {"scale": 0, "volumes": [volume("data")]}, "tool": tool})
    session.up(kept | {"store": {"scale": 0, "volumes": [volume("renamed")]}}, inactive=["tool"], accept=["data"])
    assert session.hidden_data() == [UNUSED]


def failing_last(image, **keys):
    """A release that fails after `web` has got its new version."""
    last = task(0 if image == "web:1" else 1) | after("service_healthy", "web") | {"expose": ["80"]}
    return {"web": SERVER | {"image": image} | keys, "last": last}


def test_a_failed_release_takes_back_all_services_ports_and_values(session):
    good = failing_last("web:1", environment={"PW": "first"}, ports=[port(80, 18080)]) | {"old": SERVER}
    session.up(good, written={"web": SERVER, "last": {}, "old": {}})
    before = session.objects()
    bad = failing_last("web:2", environment={"PW": "second"}, ports=[port(80, 18081)]) | {"new": SERVER}
    with pytest.raises(ReleaseFailed, match="last exited with code 1") as raised:
        session.up(bad, written={"web": SERVER, "last": {}, "new": {}})
    assert raised.value.state == "taken-back"
    eventually(lambda: session.objects() == before)
    assert session.images() == {"web": "web:1", "old": "web:1"}
    assert session.stored.find("Service", "web-ports")["spec"]["ports"][0]["port"] == 18080


@pytest.mark.parametrize(
    ("action", "has_migration", "image"),
    [(None, True, "web:2"), ("rollback", True, "web:1"), (None, False, "web:1"), ("pause", False, "web:2")],
)
def test_failure_action_decides_whether_a_release_goes_back(session, action, has_migration, image):
    def services(image):
        keys = {"deploy": {"update_config": {"failure_action": action}}}
        if has_migration:
            return failing_last(image, **keys, **after(COMPLETED, "migrate")) | {"migrate": task()}
        return failing_last(image, **keys)

    session.up(services("web:1"))
    with pytest.raises(ReleaseFailed) as raised:
        session.up(services("web:2"))
    assert session.images() == {"web": image}
    assert ("knarr undo" in raised.value.hint) == (image == "web:2")


def test_a_failure_names_the_file_and_the_line(session, tmp_path):
    file = tmp_path / "compose.yaml"
    file.write_text("services:\n  web: {}\n  last:\n    image: web:1\n")
    with pytest.raises(ReleaseFailed, match=f"^{file}, line 3: last exited with code 1"):
        session.up(failing_last("web:2"), files=[file])


def test_the_line_is_that_of_the_changed_key_in_the_last_file_that_sets_it(session, tmp_path):
    main, override = tmp_path / "compose.yaml", tmp_path / "prod.yaml"
    main.write_text("services:\n  web:\n    image: web:1\n")
    override.write_text("services:\n  web:\n    init: false\n    image: web:2\n")
    web = ObjectRef("apps/v1", "Deployment", session.stored.namespace, "web")
    session.up({"web": SERVER}, files=[main, override])
    assert session.change.position(web) == f"{main}, line 2"
    session.up({"web": SERVER | {"image": "web:2"}}, files=[main, override])
    assert session.change.position(web) == f"{override}, line 4"


def test_named_services_bring_their_dependencies_and_leave_the_others_alone(session):
    def services(image):
        server = SERVER | {"image": image}
        proxy = server | after("service_started", "web", restart=True)
        return {"db": server, "web": server | after("service_healthy", "db"), "proxy": proxy, "other": server}

    assert session.up(services("web:1"), ["web"]) == ["db creating", "web creating"]
    session.up(services("web:1") | {"gone": SERVER})
    assert session.up(services("web:2"), ["web"], with_dependencies=False) == ["web updating"]
    assert session.up(services("web:3"), ["web"]) == ["db updating", "web updating", "proxy updating"]
    assert session.images() == {"db": "web:3", "web": "web:3", "proxy": "web:3", "other": "web:1", "gone": "web:1"}


def test_a_service_that_was_broken_before_takes_back_only_the_release_of_its_dependents(session, monkeypatch):
    def services(image, **keys):
        return {"worker": SERVER, "web": SERVER | {"image": image} | keys}

    def broken_worker(component, *rest):
        return Progress("keeps exiting", has_failed=True) if component.title == "worker" else judge(component, *rest)

    session.up(services("web:1"))
    judge, own = progress.of_deployment, session.stored.own
    monkeypatch.setattr(progress, "of_deployment", broken_worker)
    monkeypatch.setattr(
        session.stored,
        "own",
        lambda *kinds: [each | {"status": {}} if name_of(each) == "worker" else each for each in own(*kinds)],
    )
    session.up(services("web:2"))
    assert session.change.earlier_faults == ["worker keeps exiting"]
    with pytest.raises(ReleaseFailed, match="worker keeps exiting"):
        session.up(services("web:3", **after("service_healthy", "worker")))
    assert session.images()["web"] == "web:2"


def test_a_running_task_that_is_unchanged_is_not_watched_again(session, monkeypatch):
    services = {"worker": {"restart": "on-failure", "annotations": {"knarr.dev/exit-after": "3600"}}}
    monkeypatch.setattr(waiting, "TASK_SECONDS", 0)
    session.up(services)
    eventually(lambda: session.stored.find("Job", "worker")["status"].get("ready"))
    session.warnings.clear()
    monkeypatch.setattr(waiting, "TASK_SECONDS", 3600)
    assert session.up(services) == ["worker unchanged"] and not session.warnings


def test_a_named_task_runs_again(session):
    session.up(shop())
    assert session.up(shop(), ["migrate"]) == ["db unchanged", "migrate running again"]


def add_ingress_class(session):
    with suppress(AlreadyExists):
        ingress_class = {"metadata": {"name": "traefik"}, "spec": {"controller": "a.example/b"}}
        finish(session.stored.client.create(resources.INGRESS_CLASSES, ingress_class))


def test_a_port_keeps_its_name_when_a_site_is_added(session):
    published = SERVER | {"ports": [port(80, 18082)]}
    session.up({"web": published})
    with_site = {"web": published | {"x-knarr": {"host": "named.example"}}}
    add_ingress_class(session)
    for _ in range(2):
        assert session.up(with_site) == ["web unchanged"]
    assert session.stored.find("Service", "web-http")["spec"]["ports"][0]["targetPort"] == "tcp-18082"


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


def test_a_known_proxy_restarts_with_its_server_also_if_it_is_not_named_or_the_release_goes_back(session):
    def services(image):
        proxy = SERVER | after("service_started", "web") | {"command": ["nginx", "-g", "daemon off;"]}
        return {"web": SERVER | {"image": image}, "proxy": proxy}

    def last_restart():
        return restarted_at(session.stored.find("Deployment", "proxy")["spec"]["template"])

    session.up(services("web:1"))
    assert session.up(services("web:2")) == ["web updating", "proxy updating"]
    earlier = last_restart()
    session.up(services("web:3"), ["web"], with_dependencies=False)
    assert last_restart() > earlier
    assert session.up(services("web:3")) == ["web unchanged", "proxy unchanged"]
    with pytest.raises(ReleaseFailed, match="It was taken back, and"):
        session.up(services("web:4") | {"last": task(1) | after("service_healthy", "proxy") | {"expose": ["80"]}})
    sets = [each for each in session.stored.replica_sets() if name_of(each).startswith("proxy")]
    assert len(sets) == 5
    assert last_restart() == max(restarted_at(each["spec"]["template"]) for each in sets)


def restarted_at(template):
    return annotations_of(template).get("kubectl.kubernetes.io/restartedAt", "")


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


@pytest.mark.parametrize(
    ("held", "order"),
    [
        ({"scale": 0, "volumes": [volume("data")]}, ["old", "new"]),
        ({"ports": [port(80, 18083, host_ip="127.0.0.1")]}, ["old", "new"]),
        ({"ports": [port(80, 18084)]}, ["new", "old"]),
    ],
)
def test_a_renamed_service_stays_until_the_migration_has_passed(session, held, order):
    def services(name, code):
        return {name: SERVER | held, "migrate": task(code), "web": SERVER | after(COMPLETED, "migrate")}

    session.up(services("old", 0))
    uid = session.stored.find("Deployment", "old")["metadata"]["uid"]
    with pytest.raises(ReleaseFailed, match="migrate exited"):
        session.up(services("new", 1))
    assert session.stored.find("Deployment", "old")["metadata"]["uid"] == uid
    done = [each for each in session.up(services("new", 0)) if each.startswith(("old", "new"))]
    assert [each.split()[0] for each in done] == order
    assert not [name for name in session.objects() if "old" in name]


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


def test_a_silent_node_holds_up_only_the_services_that_need_it(monkeypatch):
    monkeypatch.setattr(waiting, "POLL_SECONDS", 0.1)
    with Cluster() as cluster:
        (lost,) = cluster.add_nodes(1)
        session = Session(cluster)
        local = SERVER | {"ports": [port(80, 18085, host_ip="127.0.0.1")]}
        session.up({"worker": SERVER, "idle": SERVER, "local": local})
        cluster._nodes.running.fail(1)
        (other,) = cluster.add_nodes(1)
        silent = {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}
        finish(session.stored.client.patch(resources.NODES, lost, silent, subresource="status"))
        eventually(lambda: not any(each["status"].get("readyReplicas") for each in session.stored.own("Deployment")))
        session.up({"worker": SERVER | {"image": "web:2"}, "idle": SERVER, "local": local})
        nodes = {name_of(each).partition("-")[0]: each["spec"]["nodeName"] for each in session.stored.pods()}
        assert nodes == {"worker": other, "idle": other, "local": lost}
        (fault,) = session.change.earlier_faults
        assert fault.startswith(f"local is down, because it can run only on the node {lost}, which ")
        with pytest.raises(Refusal, match=f"local can run only on the node {lost}"):
            session.up({"worker": SERVER, "idle": SERVER, "local": local | {"image": "web:2"}})


@pytest.mark.parametrize(
    ("keys", "strategy"),
    [
        ({}, "RollingUpdate"),
        ({"volumes": [volume("data")]}, "Recreate"),
        ({"deploy": {"update_config": {"order": "stop-first"}}}, "Recreate"),
    ],
)
def test_a_service_that_another_depends_on_starts_first_unless_it_has_data(keys, strategy):
    api, worker = application({"api": keys, "worker": after("service_started", "api")}).components
    assert [each.workload["spec"]["strategy"]["type"] for each in (api, worker)] == [strategy, "Recreate"]


def test_a_plan_does_not_wait_for_a_pod_that_is_still_starting(planning_session):
    """As when an interrupted `up` runs again."""
    session = planning_session
    services = {"web": SERVER}
    session.up(services)
    (pod,) = session.stored.pods()
    unready = {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}
    finish(
        session.stored.client.patch(
            resources.PODS, name_of(pod), unready, session.stored.namespace, subresource="status"
        )
    )
    eventually(lambda: session.stored.find("Deployment", "web")["status"].get("unavailableReplicas"))
    change = Up(session.stored, Prepared(application(services)), Request(project=project(services)), Output())
    assert rehearse(session.stored.client, change.namespace, change.command, change.rehearse).harms == ()


def test_a_wrong_port_beside_a_new_variable_does_not_stop_a_service_with_data(session, monkeypatch):
    def services(number, **variables):
        site = {"host": "moved.example", "port": number}
        return {"db": SERVER | {"volumes": [volume("data")], "x-knarr": site, "environment": variables}}

    monkeypatch.setattr(Survey, "is_reachable", lambda *_: True)
    monkeypatch.setattr(Survey, "listeners", lambda *_: [Listener("TCP", "0.0.0.0", 8000, False)])
    monkeypatch.setattr(Trials, "_portforward_refusal", lambda *_: "this test sends nothing")
    add_ingress_class(session)
    session.up(services(8000))
    with pytest.raises(ReleaseFailed, match=r"^db listens on 0\.0\.0\.0:8000, .* port 8001") as refusal:
        session.up(services(8001, A="b"))
    assert refusal.value.state == "unchanged"
