"""The JSON documents of this package, as types. Only type checkers read this file: import it under TYPE_CHECKING."""

from typing import Any, TypedDict

class Outdated(TypedDict):
    message: str
    hint: str
    isPinned: bool  # whether --image has pinned the image

class IngressStatus(TypedDict, total=False):
    """The state of ingress; empty if ingress is off. If its settings are gone, it has only `problem` and `hint`."""

    addresses: list[str]
    readyNodes: int
    warnings: list[str]
    routeFaults: list[str]
    failedSecrets: list[str]
    problem: str
    hint: str
    waitsForPods: bool  # whether the problem is only that Traefik's pods are not ready
    outdated: Outdated  # only if Traefik is older than this release's

class Order(TypedDict):
    """The input of acme_client.py."""

    settings: dict[str, Any]  # the fields of IngressSettings
    account: str
    hosts: list[str]
