"""Goal: stopping or restarting a service of release 0.5 discards no data. Method: nodes that report a given image."""

import pytest
from knarr.cluster.refusal import Refusal
from knarr.compose.deployed import Deployed
from knarr.compose.lifecycle import Lifecycle

from tests.unit.compose.test_image_versions import cluster, site  # noqa: F401


@pytest.mark.parametrize("action", [Lifecycle.stop, Lifecycle.restart])
def test_files_in_an_images_volume_without_a_claim_keep_a_service_running(site, action):  # noqa: F811
    pod = site.run_as_release_0_5()
    site.caches[pod["spec"]["nodeName"]][pod["status"]["containerStatuses"][0]["imageID"]] = "sha256:1"
    deployed = Deployed(site.stored, None)
    lifecycle = Lifecycle(deployed, lambda *_: None, site.warnings.append, 120)
    site.config = {"Volumes": {"/data": {}, "/tmp": {}}}
    with pytest.raises(Refusal, match=r"web would lose the files in its image's VOLUME /data$"):
        action(lifecycle, deployed.select([]))
    assert site.stored.find("Deployment", "web")["metadata"]["generation"] == 1
    site.config = {"Volumes": {"/tmp": {}}}
    action(lifecycle, deployed.select([]))
    assert site.warnings == []
