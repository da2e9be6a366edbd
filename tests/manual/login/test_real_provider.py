"""Goal: a user logs in at a real provider and works with kubectl, on every master and both stores, also after the
provider has changed its key. Method: npm's oidc-provider, and the authorization code flow as a browser does it."""

import json
import os
import re
import ssl
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from tests.support.clusters import KNARR, KUBECTL, Cluster, cluster, eventually, free_port, run
from tests.support.etcds import certificates, etcd
from tests.support.login.admission_cases import CONFIGURATION

CLIENT = {"client_id": "knarr", "redirect_uri": "http://127.0.0.1/done"}


class Arrived(Exception):
    """The provider has sent the browser back to the client."""


class StopAtClient(urllib.request.HTTPRedirectHandler):
    def redirect_request(self, request, response, code, message, headers, url):
        if url.startswith(CLIENT["redirect_uri"]):
            response.close()
            raise Arrived(url)
        return super().redirect_request(request, response, code, message, headers, url)


def browser(ca: Path):
    # The certificate has the name of its CA, so OpenSSL takes it for a self-signed one.
    context = ssl.create_default_context(cafile=ca.with_name("etcd.crt"))
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    https = urllib.request.HTTPSHandler(context=context)
    handlers = (https, urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor(), StopAtClient())
    opener = urllib.request.build_opener(*handlers)

    def visit(url: str, form: dict | None = None) -> str:
        with opener.open(url, form and urllib.parse.urlencode(form).encode(), timeout=60) as response:
            return response.read().decode()

    return visit


def log_in(url: str, ca: Path, name: str) -> dict:
    visit = browser(ca)
    page = visit(f"{url}/auth?" + urllib.parse.urlencode(CLIENT | {"response_type": "code", "scope": "openid"}))
    with pytest.raises(Arrived) as arrived:
        for form in ({"prompt": "login", "login": name, "password": "any"}, {"prompt": "consent"}):
            page = visit(re.findall(r'<form[^>]* action="([^"]+)"', page)[0], form)
    [code] = urllib.parse.parse_qs(urllib.parse.urlsplit(arrived.value.args[0]).query)["code"]
    grant = {"grant_type": "authorization_code", "code": code, "client_secret": "secret"}
    return json.loads(visit(f"{url}/token", CLIENT | grant))


@contextmanager
def running(port: int, directory: Path) -> Iterator[None]:
    def responds() -> bool:
        with suppress(OSError):
            return bool(browser(directory / "ca.crt")(f"https://127.0.0.1:{port}/jwks"))
        return False

    with subprocess.Popen([os.environ["NODE"], os.environ["OIDC_PROVIDER"], str(port), directory]) as process:
        try:
            eventually(responds, step=0.5)
            yield
        finally:
            process.kill()


@pytest.mark.parametrize("store", ["embedded", "etcd"])
def test_a_user_works_with_kubectl_on_every_master(tmp_path: Path, store: str) -> None:
    port, ca = free_port("127.0.0.1"), tmp_path / "ca.crt"
    url = f"https://127.0.0.1:{port}"
    certificates(tmp_path, ["127.0.0.1"])
    (tmp_path / "admission.json").write_text(json.dumps(CONFIGURATION))
    flags = (
        f"--oidc-issuer-url={url}", "--oidc-client-id=knarr", f"--oidc-ca-file={ca}", "--oidc-username-claim=email",
        "--oidc-groups-claim=groups", "--oidc-groups-prefix=oidc:", "--enable-admission-plugins=DenyServiceExternalIPs",
        f"--admission-control-config-file={tmp_path}/admission.json",
    )  # fmt: skip

    def kubectl(master: Cluster, *arguments: str):
        server = (
            f"--server=https://{master.address}:{master.port}",
            f"--certificate-authority={master.data_dir}/pki/ca.crt",
        )
        return run(KUBECTL, *server, *arguments, KUBECONFIG=str(tmp_path / "user.conf"), HOME=str(tmp_path))

    with ExitStack() as stack:
        flags += stack.enter_context(etcd(tmp_path / "etcd")).flags if store == "etcd" else ()
        # The masters start while the provider is down.
        first = stack.enter_context(cluster(tmp_path, "127.77.32.1", "hollow", *flags))
        second = Cluster(tmp_path / "second", "127.77.32.2", free_port("127.0.0.1"), "hollow")
        stack.callback(second.down, "--purge")
        join = run(KNARR, "token", "create", "--print-join-command", "--master", "--data-dir", first.data_dir).out
        own = ("--data-dir", second.data_dir, "--node-name=second", "--runtime=hollow", f"--node-ip={second.address}")
        done = run(KNARR, *join.split()[1:], *own, f"--port={second.port}")
        assert done.code == 0, done.err
        assert "connection refused" in run(KNARR, "status", "--data-dir", second.data_dir).err
        first.ok("create", "clusterrolebinding", "developers", "--clusterrole=edit", "--group=oidc:developers")

        with running(port, tmp_path):
            tokens, unverified = log_in(url, ca, "ann"), log_in(url, ca, "unverified")
            old = f"--token={tokens['id_token']}"
            for master in (first, second):
                assert "ann@example.com" in kubectl(master, old, "auth", "whoami").out
                assert kubectl(master, old, "get", "pods").code == 0
                assert "Forbidden" in kubectl(master, old, "get", "nodes").err
                assert "violates PodSecurity" in kubectl(master, old, "run", "p", "--image=a", "--privileged").err
                assert "Unauthorized" in kubectl(master, f"--token={unverified['id_token']}", "auth", "whoami").err
                assert run(KNARR, "status", "--data-dir", master.data_dir).code == 0
            # kubectl fetches a token itself
            settings = {"idp-issuer-url": url, "client-id": "knarr", "client-secret": "secret"}
            settings |= {"idp-certificate-authority": ca, "refresh-token": tokens["refresh_token"]}
            arguments = [f"--auth-provider-arg={name}={value}" for name, value in settings.items()]
            assert kubectl(first, "config", "set-credentials", "ann", "--auth-provider=oidc", *arguments).code == 0
            assert "oidc:developers" in kubectl(second, "--user=ann", "auth", "whoami").out
        assert kubectl(first, old, "get", "pods").code == 0

        with running(port, tmp_path):
            new = f"--token={log_in(url, ca, 'bob')['id_token']}"
            for master in (first, second):
                assert "bob@example.com" in kubectl(master, new, "auth", "whoami").out
                eventually(lambda at=master: "Unauthorized" in kubectl(at, old, "auth", "whoami").err, step=2)
