"""Deals with the pods on nodes that do not respond. Such a pod never stops, so a release must not wait for it."""

from collections.abc import Sequence
from contextlib import suppress

from knarr.client.errors import Conflict, NotFound
from knarr.client.protocol import Preconditions
from knarr.client.resources import PODS
from knarr.client.wire import finish
from knarr.cluster.refusal import Refusal
from knarr.compose.stored import Stored, service_of
from knarr.kits.objects import Object, has_ended, is_ready, is_terminating, name_of, uid_of
from knarr.kits.text.wording import command
from knarr.releasing.stalls import is_silent


def cut_off_pods(stored: Stored, pods: Sequence[Object]) -> list[Object]:
    """The pods that are cut off on silent nodes; none if the user may not read nodes. Raises ApiError."""
    suspects = [each for each in pods if each["spec"].get("nodeName") and not is_ready(each) and not has_ended(each)]
    silent = {name for name in {each["spec"]["nodeName"] for each in suspects} if is_silent(stored.client, name)}
    return [each for each in suspects if each["spec"]["nodeName"] in silent]


def abandon_or_refuse(stored: Stored, pods: Sequence[Object]) -> None:
    """Keep a command from waiting for those of these pods that should stop, but are on silent nodes.

    Raises Refusal if such a pod cannot be given up. Also raises ApiError.
    """
    cut_off = cut_off_pods(stored, list(filter(is_terminating, pods)))
    given_up = give_up(stored, cut_off)
    for pod in (each for each in cut_off if each not in given_up):
        node = pod["spec"]["nodeName"]
        hint = command("it stops when the node is back; see `knarr why node/{}`. Then run the command again", node)
        raise Refusal(f"{service_of(pod)} cannot stop, because the node {node} does not respond", hint)


def give_up(stored: Stored, pods: Sequence[Object]) -> list[Object]:
    """Force-delete the pods without a volume, and return them. Raises ApiError.

    Pods with a volume stay, because they may still write to the volume. The deleted pods would have been evicted within
    minutes anyway. When their node comes back, it stops them."""
    stateless = [pod for pod in pods if not any(map(_has_data, pod["spec"].get("volumes") or ()))]
    for pod in stateless:
        only_this = Preconditions(uid=uid_of(pod))
        with suppress(NotFound, Conflict):
            finish(stored.client.delete(PODS, name_of(pod), stored.namespace, grace_period=0, preconditions=only_this))
    return stateless


def _has_data(volume: Object) -> bool:
    return "persistentVolumeClaim" in volume or "hostPath" in volume
