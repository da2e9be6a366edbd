"""Goal: a change of keys moves on only when everybody has followed, and says who has not. Method: the commands against
a fake API, whose master follows a rotation with real keys."""

import base64
import json

import pytest
from knarr.client.errors import ConnectionFailed
from knarr.cluster import encryption, identity, rotation
from knarr.cluster.config import load
from knarr.cluster.pki import keyring, rotation_state
from knarr.cluster.pki.rotation_state import ANNOTATION, SECRET
from knarr.cluster.rotation import SECRETS, RotationDriver
from knarr.files import encryption_file
from knarr.settings.registration import CONTROL_PLANE

from tests.unit.cluster.host_fakes import (
    ETCD,
    api_error,
    as_stored,
    encoded,
    members,
    new_master,
    new_node,
    page,
    refused,
)

PUT = f"PUT {SECRETS}/{SECRET}"


class Cluster:
    """Master a and node n, which follow each state at once unless they are in `behind`."""

    def __init__(self, api, config, said):
        self.config = config
        self.secret = None
        self.stages = []
        self.behind = set()
        self.routes = api.routes
        self._said = said
        self.routes |= {
            f"GET {SECRETS}/{SECRET}": lambda _request: self.secret or api_error(404),
            f"POST {SECRETS}": lambda request: (
                api_error(409, reason="AlreadyExists") if self.secret else self.write(request)
            ),
            PUT: lambda request: self.write(request) if self.secret else api_error(404),
            "GET /knarr/v1/members": members("a"),
            "GET /api/v1/nodes": self._nodes,
        }
        self.routes |= {f"GET /api/v1/{name}": page() for name in ("namespaces", "configmaps", "secrets")}
        self.routes[f"GET {SECRETS}"] = page()

    def write(self, request):
        self.secret = as_stored(request.body)
        keyring.save_state_if_newer(self.config.paths.pki, rotation_state.rotation_document(self.secret), True)
        stage = keyring.apply_local_state(self.config.paths.pki, True).stage
        self.stages += [stage] if "rotation" in request.body["stringData"] else []
        return {}

    @property
    def state(self):
        return rotation_state.read_local(self.config.paths.pki)

    def _nodes(self, request):
        """One on each page."""
        name = "n" if "continue=more" in request.line else "a"
        annotations = {} if name in self.behind else {ANNOTATION: str(self.state.serial)}
        metadata = {"name": name, "annotations": annotations, "labels": {CONTROL_PLANE: ""} if name == "a" else {}}
        return page({"metadata": metadata}, **({"continue": "more"} if name == "a" else {}))

    def driver(self, *skipped):
        return RotationDriver(self.config, self._said, 10, skipped)


@pytest.fixture
def cluster(world, tmp_path, said):
    return Cluster(world.api, new_master(tmp_path), said)


def test_a_rotation_goes_through_all_stages_and_keeps_the_clusters_id(cluster, world, said):
    def token(name, created):
        data = encoded({"token-id": name, "token-secret": "0" * 16})
        return {"metadata": {"name": name, "creationTimestamp": f"{created}-01-01T00:00:00Z"}, "data": data}

    cluster_id = identity.cluster_id(cluster.config)
    cluster.routes[f"GET {SECRETS}"] = page(token("oldold", 2020), token("newnew", 2999), token("odd", 2020))
    assert rotation.status(cluster.config) == {"stage": None, "keys": [], "started": None, "behind": []}
    with refused("no key is being replaced"):
        cluster.driver().retire(0)
    assert cluster.driver().rotate([], pause=True).stage == "trusted"
    with refused("the old keys are still in use"):
        cluster.driver().retire(0)
    with refused("a rotation of ca and service-account is in progress"):
        cluster.driver().rotate(["ca"], pause=False)
    said.clear()
    assert cluster.driver().rotate([], pause=False).stage == "renewed"
    world.clock.sleep(40)
    assert cluster.driver().retire(100).stage == "retired" and world.clock.elapsed == pytest.approx(100, abs=1)
    assert (
        cluster.stages == list(rotation_state.STAGES)
        and identity.cluster_id(load(cluster.config.data_dir)) == cluster_id
    )
    assert [line.split()[0] for line in said] == ["trusted:", "signing:", "renewed:", "waiting", "join", "retired:"]
    assert [step for step in world.steps if "DELETE" in step] == [f"DELETE {SECRETS}/oldold"]
    assert cluster.driver().rotate(["ca"], pause=True).keys == ["ca"]


@pytest.mark.parametrize(("key", "grace"), [("ca", 100), ("service-account", 0)])
def test_only_new_tokens_need_a_grace_period(cluster, said, key, grace):
    cluster.driver().rotate([key], pause=False)
    cluster.behind = {"n"}
    with refused("stage renewed: node n has not followed"):
        cluster.driver().retire(grace)
    cluster.driver("n").retire(grace)
    assert "read their new tokens" not in said.text and cluster.state.stage == "retired"


@pytest.mark.parametrize("settings", [{}, ETCD])
def test_a_node_can_be_skipped_but_a_master_cannot(world, tmp_path, said, settings):
    cluster = Cluster(world.api, new_master(tmp_path, **settings), said)
    if settings:
        cluster.routes["GET /knarr/v1/members"] = members(level=0)
    cluster.behind = {"a", "n"}
    with refused(r"stage trusted: master a has not followed \([^;]*$", "--skip"):
        cluster.driver("*").rotate([], pause=False)
    assert [each["name"] for each in rotation.status(cluster.config)["behind"]] == ["a", "n"]
    cluster.behind = {"n"}
    assert cluster.driver("x", "n*").rotate([], pause=False).stage == "renewed"


def test_older_masters_and_nodes_cannot_begin_a_rotation(cluster, tmp_path):
    cluster.routes["GET /knarr/v1/members"] = members("a", level=rotation.ROTATION_LEVEL - 1)
    with refused("can run an older version"):
        cluster.driver().rotate([], pause=False)
    with refused("not a master"):
        rotation.status(new_node(tmp_path / "node"))


def test_objects_with_old_keys_hold_up_a_stage(cluster):
    def item(namespace, **fields):
        return {"metadata": {"namespace": namespace, "name": "x"}} | fields

    def token(key_id):
        return encoded({"token": base64.urlsafe_b64encode(json.dumps({"kid": key_id}).encode()).decode()})

    state = cluster.driver().rotate([], pause=False)
    bundle, old = "".join(state.authorities), token(state.old_token_keys[0])
    cluster.routes |= {
        "GET /api/v1/namespaces": page({"metadata": {"name": "ending"}}),
        "GET /api/v1/configmaps": page(item("new", data={"ca.crt": bundle}), item("old"), item("ending")),
        "GET /apis/certificates.k8s.io/v1/clustertrustbundles": page(
            *(item("", spec={"trustBundle": each}) for each in (bundle, "", ""))
        ),
        "GET /api/v1/secrets": page(
            item("a", data=old), item("b", data=old, immutable=True), item("c", data=token("new"))
        ),
    }
    assert list(map(str, rotation.find_laggards(cluster.config, state))) == [
        "ConfigMap old/x is not updated",
        *["ClusterTrustBundle x is not replaced"] * 2,
        "Secret a/x has an old token",
        "Secret b/x is immutable",
    ]
    cluster.routes["GET /api/v1/configmaps"] = page(*(item(str(number)) for number in range(4)))
    with refused("is not replaced; and 3 more$"):
        cluster.driver().retire(0)


@pytest.mark.parametrize("loss", ["deleted", "rolled back", "damaged"])
def test_a_lost_state_is_published_again_from_this_master(cluster, loss):
    cluster.driver().rotate(["service-account"], pause=True)
    earlier = cluster.secret
    state = cluster.driver().rotate([], pause=False)
    cluster.secret = {
        "deleted": None,
        "rolled back": earlier,
        "damaged": earlier | {"data": encoded({"rotation": "?"})},
    }[loss]
    assert cluster.driver().rotate([], pause=False) == state
    assert rotation_state.parse(rotation_state.rotation_document(cluster.secret)) == state


def test_a_conflict_or_a_lost_response_repeats_no_stage(cluster):
    def lose_response(request):
        cluster.write(request)
        return api_error(504)

    cluster.driver().rotate(["ca"], pause=True)
    cluster.routes[PUT] = iter([api_error(409), lose_response, *[cluster.write] * 2])
    RotationDriver(cluster.config, print, 60).rotate([], pause=False)
    assert cluster.stages == ["trusted", "signing", "renewed"]


STATUS = f"GET {encryption.PATH}"


def status(finished=False, stale=0, **master):
    masters = [{"name": "b", "down": False, "pending": "", "problem": "", "plainCopies": []} | master]
    counts = {"olderKeys": stale, "plain": 0}
    return {"enabled": True, "key": "k2", "finished": finished, "secrets": counts, "masters": masters}


@pytest.mark.parametrize(("settings", "begun"), [({}, True), (ETCD, False)])
def test_a_change_of_the_secrets_key_is_awaited_while_it_makes_progress(
    world, tmp_path, said, monkeypatch, settings, begun
):
    monkeypatch.setattr(encryption, "STEP_SECONDS_MAX", 20)
    steps = [
        status(),
        api_error(503),
        status(stale=9),
        status(stale=3),
        status(pending="purges"),
        status(),
        status(True),
    ]
    world.api.routes |= {STATUS: iter(steps), f"POST {encryption.PATH}/rotate": {"begun": begun}}
    assert encryption.rotate(new_master(tmp_path, **settings), said) == status(True)
    assert "waiting for the masters: 3 Secrets are to be rewritten" in said
    assert "waiting for the masters: the leader has not confirmed it" in said
    assert ("began earlier" in said.text) == (not begun) and (encryption.ETCD_NOTE in said) == bool(settings)


DOWN = {"name": "c", "down": True, "pending": "purges", "problem": ""}


@pytest.mark.parametrize(
    ("response", "message", "seconds"),
    [
        (status(down=True, pending="purges"), "change to key k2 is not finished: master b is down", 9),
        (status(problem="no file"), "master b: no file", 9),
        (status() | {"masters": [*status(pending="works")["masters"], DOWN]}, "gave up .*: b works; c purges", 603),
        (status() | {"masters": [*status(pending="works")["masters"], DOWN | {"problem": "x"}]}, "c is down", 9),
        (api_error(403, "denied"), "^denied", 0),
        (ConnectionFailed("reset"), "does not respond", 0),
    ],
)
def test_a_blocked_change_says_why(world, tmp_path, said, response, message, seconds):
    world.api.routes[STATUS] = response
    with refused(message):
        encryption.await_key_change(new_master(tmp_path), said)
    assert world.clock.elapsed == seconds


def test_enabling_encryption_fails_while_plain_copies_stay(world, tmp_path, said):
    config = new_master(tmp_path)
    with_copy = status(True, plainCopies=["/old"])
    world.api.routes |= {STATUS: iter([with_copy, status(True)]), f"POST {encryption.PATH}/enable": {}}
    assert encryption.enable(config, said) == status(True) and world.steps == [f"POST {encryption.PATH}/enable"]
    world.api.routes[STATUS] = with_copy
    with refused("in plain form: /old on b"):
        encryption.enable(config, said)
    world.api.routes[STATUS] = {"enabled": False}
    with refused("Secrets are not encrypted"):
        encryption.rotate(config, said)
    for command in (encryption.enable, encryption.rotate):
        with refused("not a master"):
            command(new_node(tmp_path / "node"), said)
    assert len(world.steps) == 2


def test_the_status_has_a_line_about_encryption():
    lines = [encryption.status_lines(each) for each in ({}, status(True), status(), status() | {"enabled": False})]
    assert [line.split(maxsplit=1)[1][:12] for each in lines for line in each] == [
        "encrypted",
        "the key is c",
        "not encrypte",
    ]


def test_the_keys_of_a_backup_reach_the_key_file(tmp_path):
    config = new_master(tmp_path)
    assert encryption.backup_keys(config) is None
    keys = [{"name": "k", "secret": base64.b64encode(bytes(32)).decode()}]
    content = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration"}
    content["resources"] = [{"resources": ["secrets"], "providers": [{"aesgcm": {"keys": keys}}]}]
    encryption.restore_keys(config, json.dumps(content).encode())
    assert keys[0]["secret"].encode() in encryption.backup_keys(config)
    with refused(".", encryption_file.HINT):
        encryption.restore_keys(config, b"nonsense")
