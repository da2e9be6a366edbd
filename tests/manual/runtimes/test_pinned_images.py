"""Goal: a node copies a private image whose digest its registry has dropped, but only for a pod with the Secret.
Method: two hosts, each of which finds another registry at the same address of loopback."""

import json
import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from knarr.kits.oci import Archive

from tests.cluster.agent.dockerd import shared
from tests.cluster.hosts.test_join_hosts import join
from tests.support.clusters import eventually, logs, run
from tests.support.hosts import HostCluster, hosts
from tests.support.registry import LOGIN, read_archive, serve_archive, server_certificate

pytestmark = pytest.mark.manual

PORT = 15443
REGISTRY = f"127.0.0.1:{PORT}"


def flags(runtime):
    return ("--docker", shared().endpoint) if runtime == "docker" else ()


def serve(stack, netns, archive, certificate):
    """Start a registry in a network namespace; that of the tests if it is None, which is where Docker runs."""

    def start():
        if netns is not None:
            with open(f"/run/netns/{netns}") as file:
                os.setns(file, os.CLONE_NEWNET)
        stack.enter_context(serve_archive(archive, port=PORT, certificate=certificate))

    with ThreadPoolExecutor(1) as thread:
        thread.submit(start).result()


@pytest.mark.parametrize("runtimes", [("cri", "cri"), ("cri", "docker"), ("docker", "cri")], ids="-".join)
def test_a_dropped_digest_is_copied_for_the_pod_with_the_secret(runtimes, tmp_path, images):
    ca, certificate = server_certificate(tmp_path)
    Archive().write(empty := tmp_path / "empty.tar")
    listed = json.loads(read_archive(images)["index.json"])["manifests"]
    digest = next(each["digest"] for each in listed if "busybox" in str(each))
    if "docker" in runtimes:  # Docker must not know the image from other tests.
        run("docker", "--host", shared().endpoint, "rmi", "--force", digest)

    with hosts(2) as places, ExitStack() as stack:
        made = []
        for node, runtime, (netns, address), archive in zip(
            ("first", "second"), runtimes, places, (images, empty), strict=True
        ):
            serve(stack, None if runtime == "docker" else netns, archive, certificate)
            (tmp_path / node).mkdir()
            (tmp_path / node / "registries.yaml").write_text(f"{REGISTRY}: {{ca: {ca}}}\n")
            made.append(
                HostCluster(tmp_path / node, address, 6443, runtime, flags(runtime), node=node, namespace=netns)
            )
            stack.callback(made[-1].down, "--purge")
        first, second = made
        assert (done := first.up()).code == 0, done.err + logs(first)
        assert (done := join(first, second, "--runtime", runtimes[1], *flags(runtimes[1]))).code == 0, done.err
        user, password = LOGIN.split(":")
        for secret in ("login", "other"):
            login = f"--docker-server={REGISTRY}", f"--docker-username={user}", f"--docker-password={password}"
            first.ok("create", "secret", "docker-registry", secret, *login)

        def start(name, node, secret):
            spec = {
                "spec": {"nodeName": node, "imagePullSecrets": [{"name": secret}], "terminationGracePeriodSeconds": 0}
            }
            image = f"--image={REGISTRY}/busybox:1@{digest}"
            first.ok("run", name, image, f"--overrides={json.dumps(spec)}", "--command", "--", "sleep", "9999")

        def state(name):
            return first.ok("get", "pod", name, "-o", "jsonpath={..state}")

        start("source", "first", "login")
        eventually(lambda: "running" in state("source"))
        eventually(lambda: digest in first.ok("get", "node", "first", "-o", "jsonpath={.status.images}"))
        start("stranger", "second", "other")
        eventually(lambda: "was not copied either" in state("stranger"))
        start("copy", "second", "login")
        eventually(lambda: "running" in state("copy"))
        start("anonymous", "second", "none")
        eventually(lambda: "ErrImagePull" in state("anonymous"))
