"""Mistakes in what identifies an object: its apiVersion, kind, name and namespace."""

import shlex
from collections.abc import Iterator
from difflib import get_close_matches
from typing import Any

from knarr.client.errors import NotFound
from knarr.kubectl.hints.field_names import same_name
from knarr.kubectl.hints.mistake import Mistake
from knarr.kubectl.session import Object, Session


def title(document: Any) -> str:
    """A document's title, such as `Deployment web`. A missing kind or name is left out."""
    if not isinstance(document, dict):
        return ""
    metadata = document.get("metadata")
    parts = document.get("kind"), metadata.get("name") if isinstance(metadata, dict) else None
    return " ".join(each for each in parts if isinstance(each, str))


def mistakes_of(session: Session, document: Object, error: Exception) -> Iterator[Mistake]:
    if missing := [name for name in ("apiVersion", "kind") if not document.get(name)]:
        yield from (_missing_field(document, name) for name in missing)
        return
    if not isinstance(document["apiVersion"], str) or not isinstance(document["kind"], str):
        yield Mistake(("kind",), "apiVersion and kind must be strings, such as apps/v1 and Deployment")
        return
    metadata = document.get("metadata") or {}
    if not isinstance(metadata, dict):
        return
    # Check the kind only if the session has cached discovery. Otherwise the error came before any request.
    if "served" in vars(session):
        yield from _unserved_kind(session, document["apiVersion"], document["kind"])
    if not metadata.get("name") and not metadata.get("generateName"):
        yield Mistake(("metadata",), "is missing; indent it below metadata", "metadata.name")
    elif not metadata.get("name") and "generate name" in str(error):
        yield Mistake(("metadata", "generateName"), "use `knarr create -f`, or give it a name")
    namespace = metadata.get("namespace")
    if isinstance(error, NotFound) and error.details.get("kind") == "namespaces":
        cure = f"create it first: knarr create namespace {shlex.quote(str(namespace))}"
        yield Mistake(("metadata", "namespace"), f"the namespace {namespace} does not exist; {cure}")
    elif "does not match the namespace" in str(error):
        yield Mistake(("metadata", "namespace"), "remove this field, or leave out -n")


def _missing_field(document: Object, name: str) -> Mistake:
    if typed := next((key for key in document if key != name and same_name(key, [name])), None):
        return Mistake((typed,), f"unknown field; did you mean {name}?")
    return Mistake((name,), "is missing; each object needs apiVersion and kind, such as apps/v1 and Deployment")


def _unserved_kind(session: Session, api_version: str, kind: str) -> Iterator[Mistake]:
    if any((each.resource.api_version, each.resource.kind) == (api_version, kind) for each in session.served):
        return
    versions = {each.resource.kind: each.resource.api_version for each in reversed(session.served) if each.preferred}
    own_group = [name for name, version in versions.items() if version == api_version]
    # If the group is unknown and is a domain name, the kind is custom, even if its name resembles a known kind.
    group = api_version.rpartition("/")[0]
    is_foreign = "." in group and not group.endswith("k8s.io") and not any(group in each for each in versions.values())
    if kind in versions and not is_foreign:
        yield Mistake(("apiVersion",), f"write {versions[kind]} for a {kind}")
    elif near := same_name(kind, own_group) or next(iter(get_close_matches(kind, own_group, 1, 0.8)), ""):
        yield Mistake(("kind",), f"did you mean {near}?")
    elif not is_foreign and (near := same_name(kind, versions)):
        yield Mistake(("kind",), f"did you mean {near}, with apiVersion {versions[near]}?")
    elif group == "helm.cattle.io":
        yield Mistake(("kind",), f"{kind} is a kind of k3s; use `helm install`, as in docs/start/k3s.md")
    else:
        yield Mistake(
            ("kind",), f"the cluster has no {kind} of {api_version}; apply its CustomResourceDefinition first"
        )
