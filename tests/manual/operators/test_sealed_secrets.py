"""Goal: sealed-secrets unseals on knarr, and an undo brings back the Secret and the key, without which no sealed file
can be read again. Method: its chart and kubeseal. The controller makes a new key if it starts without one."""

import base64
import itertools
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.manual.operators.images import program_image, programs, source
from tests.manual.operators.site import ACCIDENTS, Site, new_site, wait
from tests.support.programs import program

HOME, CONTROLLER = "sealed", "sealed-secrets-controller"
VALUES = f"fullnameOverride={CONTROLLER},image.registry=operators.test,image.repository=sealed-secrets,image.tag=test"
NUMBERS = itertools.count(1)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory, images: Path) -> Iterator[Site]:
    chart = source("sealed-secrets").resolve() / "helm" / "sealed-secrets"
    with new_site(tmp_path_factory.mktemp("sealed"), images) as made:
        name = "operators.test/sealed-secrets:test"
        made.load(program_image(name, programs() / CONTROLLER, "/usr/local/bin/controller"))
        objects = made.ok(program("helm"), "template", "sealed", chart, "-n", HOME, "--include-crds", "--set", VALUES)
        made.install(f"apiVersion: v1\nkind: Namespace\nmetadata: {{name: {HOME}}}\n{objects}")
        yield made


@pytest.fixture
def namespace(site: Site) -> Iterator[str]:
    with site.namespace(f"shop-{next(NUMBERS)}") as name:
        yield name


def kubeseal(site: Site, *flags: str, stdin: str | None = None) -> str:
    return site.ok(programs() / "kubeseal", f"--controller-namespace={HOME}", *flags, stdin=stdin)


def certificate(site: Site) -> str:
    """The certificate that the running controller seals with."""
    site.wait_for_deployment(HOME, CONTROLLER)
    return str(wait(lambda: kubeseal(site, "--fetch-cert")))


def keys(site: Site) -> dict[str, dict[str, str]]:
    found = site.items(f"/api/v1/namespaces/{HOME}/secrets?labelSelector=sealedsecrets.bitnami.com/sealed-secrets-key")
    return {each["metadata"]["name"]: each["data"] for each in found}


def seal(site: Site, namespace: str, password: str) -> str:
    metadata = {"name": "login", "namespace": namespace}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"password": password}}
    return kubeseal(site, stdin=json.dumps(secret))


def password(site: Site, namespace: str) -> str:
    return base64.b64decode(site.get(f"/api/v1/namespaces/{namespace}/secrets/login")["data"]["password"]).decode()


def conditions(site: Site, namespace: str) -> dict[str, str]:
    sealed = site.get(f"/apis/bitnami.com/v1alpha1/namespaces/{namespace}/sealedsecrets/login")
    return {each["type"]: each["status"] for each in sealed.get("status", {}).get("conditions", [])}


def unseal(site: Site, namespace: str, sealed: str, expected: str) -> None:
    site.apply(namespace, sealed)
    wait(lambda: password(site, namespace) == expected)
    wait(lambda: conditions(site, namespace) == {"Synced": "True"})


def test_a_sealed_secret_is_unsealed(site: Site, namespace: str) -> None:
    certificate(site)
    unseal(site, namespace, seal(site, namespace, "first"), "first")


@pytest.mark.parametrize("accident", ACCIDENTS)
def test_an_undo_brings_back_the_secret_and_the_key(site: Site, namespace: str, accident: str) -> None:
    former_certificate = certificate(site)
    former_keys = keys(site)
    unseal(site, namespace, seal(site, namespace, "first"), "first")
    sealed_before = seal(site, namespace, "second")

    match accident:
        case "object":
            site.delete("sealedsecret", "login", "-n", namespace)
        case "namespace":
            site.delete("namespace", namespace, HOME)
        case "operator":
            site.delete_operator()
    wait(lambda: not site.items(f"/api/v1/namespaces/{namespace}/secrets"))
    site.undo()

    assert password(site, namespace) == "first"
    assert conditions(site, namespace) == {"Synced": "True"}
    assert certificate(site) == former_certificate
    assert former_keys and keys(site) == former_keys
    unseal(site, namespace, sealed_before, "second")
