"""Goal: on Docker, a pod can mount the host's root, and the node watches the disk that has the images. Method: the
whole agent with a real Engine."""

from pathlib import Path

from tests.cluster.agent.node import TestNode


def has_images(directory):
    return any(directory.glob("image/*/layerdb")) or any(directory.glob("io.containerd.content.v1.content/blobs"))


async def test_a_pod_mounts_the_root_read_only_without_its_submounts(tmp_path):
    script = "grep -q ' /h [^ ]* ro' /proc/mounts && grep -q ' /h/proc proc rw' /proc/mounts"
    container = {"command": ["sh", "-c", script], "volumeMounts": [{"name": "h", "mountPath": "/h", "readOnly": True}]}
    async with TestNode(tmp_path, "docker") as node:
        node.run("p", container, volumes=[{"name": "h", "hostPath": {"path": "/"}}], restartPolicy="Never")
        await node.until_ended("p")
        assert node.status("p")["phase"] == "Succeeded"
        assert has_images(Path((await node.agent.runtime.image_filesystem()).mountpoint))
