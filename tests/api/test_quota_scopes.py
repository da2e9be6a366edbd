"""A quota counts an object that an update moves into its scope. Method: a cluster in this process."""

from knarr import Cluster

from tests.support.polling import eventually


def test_a_claim_counts_for_the_volume_attributes_class_that_it_has_now() -> None:
    scope = {"scopeName": "VolumeAttributesClass", "operator": "In", "values": ["silver"]}
    quota = {"hard": {"persistentvolumeclaims": "1"}, "scopeSelector": {"matchExpressions": [scope]}}
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    with Cluster(controllers=()) as cluster:
        client = cluster.client
        for kind, spec in (("ResourceQuota", quota), ("PersistentVolumeClaim", claim)):
            client.create({"apiVersion": "v1", "kind": kind, "metadata": {"name": "x"}, "spec": spec})

        def used() -> str | None:
            return client.get("resourcequota", "x")["status"].get("used", {}).get("persistentvolumeclaims")

        for name, count in (("silver", "1"), ("gold", "0")):
            client.patch("pvc/x", {"status": {"currentVolumeAttributesClassName": name}}, subresource="status")
            eventually(lambda count=count: used() == count)
