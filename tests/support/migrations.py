"""Manifests for migrating a custom resource from v1 to v2."""

from knarr.client.protocol import Object


def storing(version: str) -> Object:
    """The part of a CRD's spec that serves both versions, and stores this one."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    return {
        "versions": [
            {"name": name, "served": True, "storage": name == version, "schema": schema} for name in ("v1", "v2")
        ]
    }


def versioned_definition(plural: str) -> Object:
    spec = {"group": "example.com", "scope": "Namespaced", "names": {"plural": plural, "kind": plural.title()}}
    head = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    return head | {"metadata": {"name": f"{plural}.example.com"}, "spec": spec | storing("v1")}


def migration_of(plural: str, group: str = "example.com") -> Object:
    head = {"apiVersion": "storagemigration.k8s.io/v1", "kind": "StorageVersionMigration"}
    return head | {"metadata": {"name": plural}, "spec": {"resource": {"group": group, "resource": plural}}}
