"""Goal: a pod's root user may pass through the data directory only while its container starts. Method: a directory
tree whose ACLs are kept in a dict."""

import errno
import os
import struct
from pathlib import Path
from types import SimpleNamespace

import pytest
from knarr.agent.pods.podspec import HOST_IDS_LABEL
from knarr.agent.runtime import Namespaces, RuntimeCallError, Sandbox, SandboxSpec
from knarr.agent.user_namespaces import id_ranges, traversal
from knarr.agent.user_namespaces.manager import UserNamespaces

FIRST, SECOND = 1 << 20, 2 << 20


class Host:
    def __init__(self, root, monkeypatch):
        self.root = root
        self.acls = {}
        self.error = 0
        self.parent_mode = 0o711
        self.path = [root / parent for parent in traversal.BUNDLES.parents]
        for directory in (traversal.BUNDLES, "logs", "pki"):
            (root / directory).mkdir(parents=True)
            (root / directory).chmod(0o755)
        (root / "link").symlink_to("logs")
        monkeypatch.setattr(traversal, "os", SimpleNamespace(X_OK=os.X_OK, setxattr=self._set, getxattr=self._get))
        stat = Path.stat
        parent = lambda: os.stat_result((self.parent_mode, *[0] * 9))  # noqa: E731
        monkeypatch.setattr(Path, "stat", lambda path, **how: parent() if path in root.parents else stat(path, **how))

    def manager(self, endpoint=""):
        directories = {"pods_dir": self.root / "pods", "data_dir": self.root, "logs_dir": self.root / "logs"}
        return UserNamespaces(SimpleNamespace(cri_endpoint=endpoint, **directories), None)

    def _set(self, path, _name, value):
        if self.error:
            raise OSError(self.error, "refused")
        self.acls[path] = value

    def _get(self, path, _name):
        if path not in self.acls:
            raise OSError(errno.ENODATA, "none")
        return self.acls[path]

    def users(self):
        """Those who may pass through the whole path."""
        [acl] = {self.acls[directory] for directory in self.path}
        return [user for tag, _, user in struct.iter_unpack("<HHI", acl[4:]) if tag == traversal.ACL_USER]


@pytest.fixture
def host(tmp_path, monkeypatch):
    return Host(tmp_path.resolve(), monkeypatch)


def pod(first):
    return SandboxSpec("p", "ns", "u", 0, namespaces=Namespaces(host_ids=first and range(first, first + 65536)))


def test_the_right_lasts_as_long_as_a_start_and_leads_nowhere_else(host):
    manager = host.manager()
    with manager.starting(pod(None)), host.manager("unix:///own").starting(pod(FIRST)):
        assert not host.acls
    with manager.starting(pod(SECOND)):
        with manager.starting(pod(FIRST)), manager.starting(pod(SECOND)):
            assert host.users() == [FIRST, SECOND]
        assert host.users() == [SECOND]
    assert host.users() == []
    modes = [(host.root / name).stat().st_mode & 0o777 for name in ("pki", "logs", traversal.BUNDLES)]
    assert modes == [0o750, 0o755, 0o755]


def test_a_new_agent_revokes_what_a_killed_one_has_granted(host):
    host.manager().restore([])
    assert not host.acls
    with host.manager().starting(pod(FIRST)):
        manager = host.manager()
        sandbox = Sandbox("s", "p", "ns", "u", 0, True, 0, labels={HOST_IDS_LABEL: str(FIRST)})
        manager.restore([sandbox])
        assert host.users() == []
    assert manager.is_assigned(sandbox) and not manager.is_assigned(Sandbox("old", "p", "ns", "u", 0, True, 0))


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ({"parent_mode": 0o750}, r"run `chmod o\+x "),
        ({"error": errno.EOPNOTSUPP}, "has no POSIX ACLs"),
        ({"error": errno.EROFS}, "cannot prepare the data directory .*refused"),
    ],
)
def test_a_path_that_cannot_be_opened_is_explained(host, fault, message):
    vars(host).update(fault)
    with pytest.raises(RuntimeCallError, match=message), host.manager().starting(pod(FIRST)):
        pass


def test_the_ids_of_other_user_namespaces_count_as_taken(monkeypatch):
    maps = {"self": "0 5000 10\n", "1": "0 5000 10\n", "2": "0 0 4294967295\n", "3": "0 100 5\n7 200 1\n"}
    monkeypatch.setattr(id_ranges, "read_or_empty", lambda path: maps[Path(path).parent.name])
    monkeypatch.setattr(id_ranges, "glob", lambda *_: map(Path, "123"))
    assert list(id_ranges._mapped_ids()) == [range(100, 105), range(200, 201)]
