"""Goal: a registries.yaml from k3s means what it means there, or is rejected by name. Method: files, what each runtime
gets from them, and pulls against a fake containerd."""

import tomllib
from types import SimpleNamespace

import pytest
from knarr.agent import AgentError
from knarr.agent.images import registries, rewritten_pulls
from knarr.agent.images.registries import Registries
from knarr.agent.images.rewrites import Rewrite, rewrite_path
from knarr.agent.runtime import ImagePullError
from knarr.agent.runtime.pull_watch import PullStalled

PULL = {"capabilities": ["pull", "resolve"]}
REWRITING = """
mirrors:
  docker.io:
    endpoint: [http://a.example, https://b.example/v2/hub]
    rewrite: {"^library/(.*)": "base/$1"}
configs:
  b.example: {auth: {username: u, password: p}, tls: {insecure_skip_verify: true}}
"""


@pytest.fixture
def load(tmp_path, monkeypatch):
    monkeypatch.setattr(registries, "DOCKER_CERTIFICATES", tmp_path / "docker")

    def load(text, runtime="containerd"):
        path = tmp_path / "registries.yaml"
        path.write_text(text.replace("FILE", str(path)))
        known = Registries(path, tmp_path / "hosts" if runtime == "containerd" else None, runtime == "docker")
        known.load()
        return known

    return load


@pytest.fixture
def hosts(tmp_path):
    return lambda: {each.parent.name: tomllib.loads(each.read_text()) for each in tmp_path.glob("hosts/*/hosts.toml")}


@pytest.mark.parametrize(
    ("endpoint", "url", "is_exact"),
    [
        ("a.example:5000", "https://a.example:5000", False),
        ("http://a.example/v2/", "http://a.example", False),
        ("localhost:5000", "http://localhost:5000", False),
        ("127.0.0.1:443", "https://127.0.0.1:443", False),
        ("[::1]:5000", "http://[::1]:5000", False),
        ("localhost", "https://localhost", False),
        ("https://a.example/api/hub", "https://a.example/api/hub", True),
    ],
)
def test_an_endpoint_becomes_a_host_of_containerd(load, hosts, endpoint, url, is_exact):
    load(f"mirrors: {{docker.io: {{endpoint: ['{endpoint}', 'https://index.docker.io/v2']}}}}")
    assert hosts() == {"docker.io": {"host": {url: PULL | ({"override_path": True} if is_exact else {})}}}


@pytest.mark.parametrize(
    ("name", "auth", "login"),
    [
        ("docker.io", "{username: 007, password: 1e3}", {"username": "007", "password": "1e3"}),
        ("registry-1.docker.io", "{auth: dTpwOnE=}", {"username": "u", "password": "p:q"}),
        ("https://index.docker.io/v2", "{identity_token: t}", {"identity_token": "t"}),
        ("docker.io", "{username: , password: }", None),
    ],
)
def test_logins_are_read_as_written(load, name, auth, login):
    known = load(f"configs:\n  '{name}':\n    auth: {auth}\n    tls:\n      ca_file:\n")
    assert known.login("docker.io") == login and known.login("quay.io") is None


def test_docker_has_its_own_name_for_a_token(load):
    assert load("configs: {a.io: {auth: {identity_token: t}}}", "docker").login("a.io") == {"identitytoken": "t"}


def test_the_wildcards_apply_to_registries_without_an_entry(load, hosts, monkeypatch):
    monkeypatch.setattr(registries, "OTHERS_MAX", 1)
    known = load("""
mirrors: {"*": {endpoint: [m.example]}, direct.io: }
configs: {"*": {tls: {insecure_skip_verify: yes}}, strict.io: , private.io: {auth: {username: u}}}
""")
    for registry in ("earlier.io", "any.io", ".."):
        assert not known.refresh(registry)
    mirror = {"https://m.example": PULL | {"skip_verify": True}}
    assert hosts().keys() == {"any.io", "direct.io", "strict.io"}
    assert hosts()["any.io"] == {"server": "https://any.io", "skip_verify": True, "host": mirror}
    assert hosts()["strict.io"] == {"host": mirror}
    assert [bool(known.mirrors(each)) for each in ("new.io", "direct.io", "private.io")] == [True, False, False]


def test_knarrs_format_keeps_a_host_called_mirrors_and_has_no_wildcard(load):
    known = load("mirrors: {username: u}\n'*': {username: all}")
    assert known.login("mirrors") == {"username": "u", "password": ""} and known.login("a.io") is None


@pytest.mark.parametrize(
    ("text", "mistake"),
    [
        ("mirrors:\n  a.io:\n    endpoints: []", "line 3: mirrors: a.io: unknown field endpoints"),
        ("mirrors:\na.io: {username: u}", "line 2: unknown field a.io"),
        ("mirrors: [a.io]", "mirrors: write a mapping"),
        ("mirrors: {a.io/team: }", "a.io/team: this is not a registry"),
        ("mirrors: {a.io: {endpoint: b.io}}", "endpoint: write a list"),
        ("mirrors: {a.io: {endpoint: ['ftp://b.io']}}", "is not a URL"),
        ("mirrors: {a.io: {endpoint: ['b.io:99999']}}", "invalid address or port"),
        ("mirrors: {a.io: {endpoint: ['u:p@b.io']}}", "cannot have a login"),
        ("mirrors: {a.io: {endpoint: [a.io], rewrite: {a: b}}}", "rewrite: it applies only to mirrors"),
        ("mirrors: {a.io: {rewrite: {'(': b}}}", "not a supported regular expression"),
        ("mirrors: {a.io: {rewrite: {'[[:alpha:]]': b}}}", "are not supported"),
        ("mirrors: {a.io: {rewrite: {'(a)': $1_b}}}", "has no group 1_b"),
        ("auths: {a.io: {username: u}}", "auths: this section is not supported"),
        ("configs: {'*': {auth: {username: u}}}", "every registry would get this login"),
        ("configs: {a.io: {auth: {token: t}}}", "auth: unknown field token"),
        ("configs: {a.io: {auth: {auth: dQ==}}}", "USERNAME:PASSWORD in base64"),
        ("configs: {a.io: {auth: {password: p}}}", "needs a username"),
        ("configs: {a.io: {auth: {username: [u]}}}", "username: write a single value"),
        ("configs: {a.io: {tls: {ca_file: /no/such}}}", "ca_file: there is no file"),
        ("configs: {a.io: {tls: {cert_file: FILE}}}", "cert_file and key_file must be given together"),
        ("configs: {a.io: {tls: {insecure_skip_verify: maybe}}}", "write true or false"),
    ],
)
def test_a_mistake_is_named(load, text, mistake):
    with pytest.raises(AgentError, match=mistake):
        load(text)


@pytest.mark.parametrize(
    ("runtime", "text", "problem"),
    [
        ("docker", "mirrors: {a.io: {endpoint: [b.io/api]}}", "endpoint https://b.io/api has no effect with Docker"),
        ("docker", "configs: {'*': {tls: {ca_file: FILE}}}", "*: tls has no effect with Docker"),
        ("docker", "mirrors: {a.io: {endpoint: [b.io/v2/hub]}}", ""),
        ("cri", "mirrors: {a.io: {endpoint: [b.io]}}", "endpoint has no effect with --cri"),
        ("cri", "configs: {a.io: {tls: {ca_file: FILE}}}", "ca_file has no effect with --cri"),
        ("cri", "configs: {a.io: {auth: {username: u}}}", ""),
    ],
)
def test_what_a_runtime_cannot_obey_is_named(load, runtime, text, problem):
    said = load(text, runtime).refresh()
    assert problem in said if problem else not said


@pytest.mark.parametrize(
    ("rules", "path", "rewritten"),
    [
        ({"(.*)": "hub/$1"}, "team/web:1", "hub/team/web:1"),
        ({"^": "hub/"}, "web@sha256:1", "hub/web@sha256:1"),
        ({"1": "2", "e": "a"}, "free:1", "fraa:1"),
        ({r"^(?<team>\w+)/(x)?(.*)\z": "${3}_$2$team"}, "team/web:1", "web_team:1"),
        ({"^other/": ""}, "team/web:1", "team/web:1"),
    ],
)
def test_rules_replace_as_in_go(rules, path, rewritten):
    assert rewrite_path(path, [Rewrite.parse(*each) for each in rules.items()]) == rewritten


def test_docker_asks_mirrors_for_the_rewritten_name(load):
    known = load(REWRITING, "docker")
    assert [address for address, _ in known.mirrors("docker.io")] == ["a.example", "b.example/hub"]
    assert known.mirrored_path("docker.io/library/web:1") == "base/web:1"
    assert not known.aliases("docker.io/library/web:1")


class Containerd:
    """Runtime and store. Only `server` has images, and it wants a login."""

    def __init__(self, hosts, server, error=ImagePullError):
        self.hosts, self.server, self.error = hosts, server, error
        self.names = set()
        self.asked = []
        self.is_closed = False

    async def pull_image(self, reference, login, _sandbox):
        registry, _, path = reference.partition("/")
        server = self.hosts()[registry]["server"]
        self.asked.append((f"{server}/{path}", login))
        if server != self.server:
            raise self.error("not found")
        self.names |= {reference, f"{reference.rpartition(':')[0]}@sha256:1"}

    async def image(self, name):
        digests = [each for each in self.names if "@" in each]
        return SimpleNamespace(id="id", digests=digests) if name in self.names else None

    async def tag(self, name, new_name):
        assert name in self.names
        self.names.add(new_name)

    async def remove(self, name):
        self.names.remove(name)

    async def close(self):
        self.is_closed = True

    async def pull(self, known, reference):
        return await rewritten_pulls.RewrittenPulls(self, known, lambda: self).pull(reference, None)


async def test_containerd_gets_a_rewritten_image_under_its_own_name(load, hosts):
    known, containerd = load(REWRITING), Containerd(hosts, "https://b.example/v2/hub")
    assert await containerd.pull(known, "web:1") == "id"
    login = {"username": "u", "password": "p", "server_address": "https://b.example"}
    assert containerd.asked == [("http://a.example/base/web:1", None), ("https://b.example/v2/hub/base/web:1", login)]
    assert containerd.names == {"docker.io/library/web:1", "docker.io/library/web@sha256:1"} and containerd.is_closed
    assert "docker.io" not in hosts() and not known.mirror_logins("docker.io"), "no mirror is asked for the old name"


async def test_the_registry_is_next_if_no_mirror_has_the_image_but_not_after_a_stall(load, hosts):
    known = load(REWRITING)
    assert await Containerd(hosts, None).pull(known, "web:1") is None
    with pytest.raises(PullStalled):
        await Containerd(hosts, None, PullStalled).pull(known, "web:1")
