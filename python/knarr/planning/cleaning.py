"""Cleans objects before they enter a copy. Removes Secrets' values, and every address that the copy could call."""

import base64
import copy
import hmac
import ipaddress
import json
import os
from collections.abc import Callable, Iterable
from typing import Any, Final

from knarr.client import resources
from knarr.client.protocol import Object, Resource
from knarr.conventions import resource_claims
from knarr.planning.node_images import IMAGES, summarize_images

#: The annotation with a Node's addresses, separated by spaces. They are moved out of the Node's status, so that the
#: copy cannot call the real node.
ADDRESSES: Final = "knarr.dev/real-addresses"
#: A reference to an owner that was not copied gets this API version. No server serves this version, so the garbage
#: collector cannot look up the owner, and keeps the dependents.
UNKNOWN_OWNER: Final = "not-copied.knarr.dev/v1"
#: The finalizers that the copy's controllers can remove. Cleaning drops all other finalizers.
_FINALIZERS: Final = (
    "foregroundDeletion",
    "orphan",
    "batch.kubernetes.io/job-tracking",
    "kubernetes.io/pv-protection",
    "kubernetes.io/pvc-protection",
    resource_claims.FINALIZER,
)
#: These annotations of a Secret stay unmasked, because validation reads them. Any other annotation is masked, because
#: it may contain a copy of the Secret's values.
_PLAIN_ANNOTATIONS: Final = ("kubernetes.io/service-account.name", "kubernetes.io/service-account.uid")
_LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"
#: Admission requires PEM in these keys of a Secret that a tenant's route uses.
_PEM_KEYS: Final = ("tls.crt", "tls.key")
_PEM_MARK: Final = "-----BEGIN"
#: These kinds are copied without managedFields, because nobody applies them, and that field is a third of their size.
_WITHOUT_MANAGERS: Final = (resources.PODS, resources.REPLICA_SETS, resources.CONTROLLER_REVISIONS, resources.NODES)
_RESERVED_RANGE: Final = ipaddress.IPv4Network("240.0.0.0/4")  # Routers do not forward this range.
_DISCARDED_RANGE: Final = ipaddress.IPv6Network("100::/64")  # RFC 6666


def unreachable_addresses(number: int, has_ipv6: bool) -> Object:
    """The address fields for the status of a pod in the copy. The addresses are unreachable."""
    networks = (_RESERVED_RANGE, _DISCARDED_RANGE) if has_ipv6 else (_RESERVED_RANGE,)
    addresses = [{"ip": str(each[number + 1])} for each in networks]
    return {"podIP": addresses[0]["ip"], "podIPs": addresses}


class Cleaner:
    """Cleans the objects of one copy. `is_copied` gets an owner reference and its dependent's namespace."""

    def __init__(self, is_copied: Callable[[Object, str], bool]) -> None:
        self._is_copied = is_copied
        self._key = os.urandom(32)  # The key never leaves this process, so the copy cannot test guesses of a value.
        self._masks: set[str] = set()
        self._addresses = 0
        self.dropped_finalizers: dict[tuple[str, str, str], list[str]] = {}  # By kind, namespace and name.

    def clean(self, resource: Resource, item: Object) -> Object:
        """Return a cleaned object or merge patch. The argument is not changed."""
        item = dict(item)
        if "metadata" in item:
            item["metadata"] = self._clean_metadata(resource, item["metadata"] or {})
        if resource == resources.SECRETS:
            self._mask_secret(item)
        elif resource == resources.NODES and "status" in item:
            _clean_node(item)
        elif resource == resources.PODS and (item.get("status") or {}).get("podIP"):
            has_ipv6 = any(":" in each["ip"] for each in item["status"].get("podIPs") or ())
            addresses = unreachable_addresses(self._addresses, has_ipv6)
            self._addresses += 1
            status = _without(item["status"], "hostIP", "hostIPs")
            item["status"] = status | addresses
        elif resource == resources.ENDPOINT_SLICES and item.get("endpoints"):
            item["endpoints"] = [
                each | {"addresses": list(map(self._mask_address, each.get("addresses") or ()))}
                for each in item["endpoints"]
            ]
        elif resource == resources.JOBS and item.get("spec"):  # Otherwise a jump of the copy's clock could end the Job.
            item["spec"] = _without(item["spec"], "activeDeadlineSeconds")
        elif resource == resources.RESOURCE_SLICES and (item.get("spec") or {}).get("devices"):
            item["spec"] = item["spec"] | {"devices": _without_binding_conditions(item["spec"]["devices"])}
        elif resource == resources.RESOURCE_CLAIMS and (item.get("status") or {}).get("allocation"):
            item["status"] = copy.deepcopy(item["status"])
            devices = item["status"]["allocation"].get("devices") or {}
            devices["results"] = _without_binding_conditions(devices.get("results") or ())
        elif resource == resources.CUSTOM_RESOURCE_DEFINITIONS:
            item["spec"] = item["spec"] | {"conversion": {"strategy": "None"}}
        return item

    def _clean_metadata(self, resource: Resource, metadata: Object) -> Object:
        metadata = _without(metadata, "managedFields") if resource in _WITHOUT_MANAGERS else dict(metadata)
        finalizers = metadata.pop("finalizers", None) or ()
        if kept := [each for each in finalizers if each in _FINALIZERS]:
            metadata["finalizers"] = kept
        if len(kept) < len(finalizers) and "deletionTimestamp" not in metadata:
            key = resource.kind, metadata.get("namespace", ""), metadata.get("name", "")
            self.dropped_finalizers[key] = [each for each in finalizers if each not in kept]
        if owners := metadata.get("ownerReferences"):
            namespace = metadata.get("namespace", "")
            metadata["ownerReferences"] = [
                each if "kind" not in each or self._is_copied(each, namespace) else each | {"apiVersion": UNKNOWN_OWNER}
                for each in owners
            ]
        return metadata

    def _mask_address(self, address: str) -> str:
        """Hash a real address to an unreachable address. An address that is already masked stays as it is."""
        if address not in self._masks:
            network = _DISCARDED_RANGE if ":" in address else _RESERVED_RANGE
            digest = hmac.digest(self._key, address.encode(errors="replace"), "sha256")
            address = str(network[1 + int.from_bytes(digest[:3])])
            self._masks.add(address)
        return address

    def _mask_secret(self, secret: Object) -> None:
        """Mask a Secret's values.

        Equal values get equal masks. Unknown fields are dropped, because a misspelled `data` would hold secret values.
        """
        for name in secret.keys() - {"apiVersion", "kind", "metadata", "type", "immutable", "data", "stringData"}:
            del secret[name]
        if "data" in secret:
            secret["data"] = _convert_values(secret["data"], self._mask_encoded)
        if "stringData" in secret:
            secret["stringData"] = _convert_values(secret["stringData"], self._mask)
        if isinstance(annotations := secret.get("metadata", {}).get("annotations"), dict):
            kept = {key: annotations[key] for key in _PLAIN_ANNOTATIONS if key in annotations}
            if isinstance(applied := annotations.get(_LAST_APPLIED), str):
                kept[_LAST_APPLIED] = self._mask_applied(applied)
            secret["metadata"]["annotations"] = _convert_values(annotations, self._mask) | kept

    def _mask_applied(self, text: str) -> str:
        """Mask a Secret's last applied configuration.

        The annotation must remain a manifest, because a server-side apply reads it.
        """
        try:
            manifest = json.loads(text)
            masked = self.clean(resources.SECRETS, manifest)
        except ValueError, TypeError, AttributeError:
            return self._mask(_LAST_APPLIED, text)
        return json.dumps(masked, sort_keys=True, separators=(",", ":")) + "\n"

    def _mask(self, key: str, text: str) -> str:
        return base64.b64decode(self._mask_encoded(key, _encode(text))).decode()

    def _mask_encoded(self, key: str, encoded: str) -> str:
        """Mask a value in base64. A value that is already masked stays as it is.

        The copy must accept a mask wherever the real server accepts the value. So an empty value stays empty, and PEM
        stays PEM. Any other mask is JSON, because some types of Secret require that.
        """
        encoded = "".join(encoded.split())  # Line breaks mean nothing in base64.
        if not encoded or encoded in self._masks:
            return encoded
        digest = hmac.digest(self._key, encoded.encode(errors="replace"), "sha256")[:12].hex()
        if key in _PEM_KEYS and _is_pem(encoded):
            mask = _encode(f"{_PEM_MARK} MASK-----\n{digest}\n-----END MASK-----\n")
        else:
            mask = _encode(f'{{"mask":"{digest}"}}')
        self._masks.add(mask)
        return mask


def _is_pem(encoded: str) -> bool:
    try:
        return _PEM_MARK.encode() in base64.b64decode(encoded)
    except ValueError:
        return False


def _encode(text: str) -> str:
    return base64.b64encode(text.encode(errors="replace")).decode()


def _convert_values(values: Any, convert: Callable[[str, str], str]) -> Any:
    """Pass each key and value of a map to `convert`. None values stay, because in a patch None deletes a key."""
    if not isinstance(values, dict):
        return None
    return {key: None if value is None else convert(key, str(value)) for key, value in values.items()}


def _without(fields: Object, *names: str) -> Object:
    return {name: value for name, value in fields.items() if name not in names}


def _without_binding_conditions(devices: Iterable[Object]) -> list[Object]:
    """The devices without their binding conditions. A copy has no driver that would report on the conditions."""
    return [_without(each, "bindingConditions", "bindingFailureConditions") for each in devices]


def _clean_node(node: Object) -> None:
    addresses = " ".join(each["address"] for each in node["status"].get("addresses") or ())
    hidden = {ADDRESSES: addresses, IMAGES: summarize_images(node)}
    node["metadata"]["annotations"] = (node["metadata"].get("annotations") or {}) | hidden
    node["status"] = _without(node["status"], "addresses", "daemonEndpoints", "images")
