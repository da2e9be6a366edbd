"""The steps of `sh deploy/up.sh` after the cluster has started: loads the image, applies the example, waits for it,
and shows it.

usage: show.py --images ARCHIVE [--data-dir DIR]

Progress goes to standard error, the page and the next steps to standard output.
"""

import argparse
import asyncio
import json
import shlex
import sys
import time
import urllib.request
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from knarr import codec
from knarr.client import ApiError, HttpClient, NotFound, Resource, load_kubeconfig
from knarr.cluster.config import Config, bracket_ipv6, default_data_dir, load
from knarr.cluster.refusal import Refusal
from knarr.images import loading

EXAMPLE = Path(__file__).with_name("examples") / "hello" / "hello.yaml"
MANAGER = "knarr-up"
NAMESPACE = "default"
WAIT_SECONDS_MAX = 180.0
RESOURCES = {
    "ConfigMap": Resource("", "v1", "configmaps", "ConfigMap"),
    "Deployment": Resource("apps", "v1", "deployments", "Deployment"),
    "Node": Resource("", "v1", "nodes", "Node", namespaced=False),
    "Pod": Resource("", "v1", "pods", "Pod"),
    "Service": Resource("", "v1", "services", "Service"),
}
TABLE = "application/json;as=Table;g=meta.k8s.io;v=v1"


async def main(config: Config) -> None:
    async with HttpClient(load_kubeconfig(config.paths.admin_kubeconfig)) as client:
        for document in codec.yaml_load_all(EXAMPLE.read_bytes()):
            kind, name = document["kind"], document["metadata"]["name"]
            body = with_last_applied(document)
            await client.apply(RESOURCES[kind], name, body, NAMESPACE, field_manager=MANAGER, force=True)
            say(f"applied {kind.lower()}/{name}")
        await waited("the Deployment's pods are available", lambda: available(client))
        service_url = f"http://hello.{NAMESPACE}.svc.{config.cluster_domain}/"
        page = await page_through_dns(client, service_url)
        say(f"the page, fetched by a pod from {service_url}")
        port = (await client.get(RESOURCES["Service"], "hello", NAMESPACE))["spec"]["ports"][0]["nodePort"]
        url = f"http://{bracket_ipv6(config.node_ip)}:{port}/"
        if await page_from_host(url) != page:
            raise SystemExit(f"error: {url} shows another page than the Service's DNS name does")
        say(f"the same page from this host by NodePort {port}")
        print(page)
        print(await table(client, RESOURCES["Node"]))
        print(await table(client, RESOURCES["Pod"], NAMESPACE))
    print(f"{url}\n")
    print(f"  export KUBECONFIG={shlex.quote(config.admin_kubeconfig)}\n")
    # The printed commands repeat the settings of up.sh.
    directory = "" if config.data_dir == default_data_dir() else shlex.quote(config.data_dir)
    print("Try next:")
    print("  .venv/bin/knarr get pods -o wide          # or kubectl")
    print("  .venv/bin/knarr scale deployment/hello --replicas=5")
    print("  .venv/bin/knarr edit configmap hello      # the page follows within a minute")
    print("  .venv/bin/knarr status" + (directory and f" --data-dir {directory}"))
    print(f"  {directory and f'DATA_DIR={directory} '}sh deploy/down.sh".ljust(43) + " # removes it all")


def with_last_applied(document: dict[str, Any]) -> dict[str, Any]:
    """Add the annotation that `kubectl apply` writes and reads, so that a later apply prints no warning."""
    metadata = {"annotations": {}, "namespace": NAMESPACE, **document["metadata"]}
    text = json.dumps({**document, "metadata": metadata}, sort_keys=True, separators=(",", ":")) + "\n"
    text = text.translate({ord(c): f"\\u{ord(c):04x}" for c in "<>&"})  # as Go writes them
    annotations = {**metadata["annotations"], "kubectl.kubernetes.io/last-applied-configuration": text}
    return {**document, "metadata": {**metadata, "annotations": annotations}}


def load_images(config: Config, archive: Path) -> None:
    """Load the local images into the cluster, unless this archive has already been loaded."""
    stamp = config.paths.run / "images"
    mark = f"{archive.stat().st_mtime_ns} {archive.stat().st_size}"
    if stamp.exists() and stamp.read_text() == mark:
        return
    loading.load(config, str(archive), (), say)
    stamp.write_text(mark)


async def available(client: HttpClient) -> str | None:
    """None if all replicas are available, else how many are."""
    found = await client.get(RESOURCES["Deployment"], "hello", NAMESPACE)
    wanted, state = found["spec"]["replicas"], found.get("status", {})
    ready = state.get("availableReplicas", 0)
    current = state.get("observedGeneration") == found["metadata"]["generation"]
    done = current and ready == wanted and state.get("updatedReplicas", 0) == wanted
    if done:
        return None
    pods = await client.list(RESOURCES["Pod"], NAMESPACE, label_selector="app=hello")
    return "; ".join(
        [f"{ready} of {wanted}", *sorted({reason for pod in pods["items"] for reason in pending_reasons(pod)})]
    )


def pending_reasons(pod: dict[str, Any]) -> list[str]:
    """Why a pod is not scheduled, or why its containers do not run."""
    status = pod.get("status", {})
    causes = [each for each in status.get("conditions", ()) if each.get("reason") == "Unschedulable"]
    causes += [each["state"].get("waiting") for each in status.get("containerStatuses", ())]
    return [cause["reason"] for cause in causes if cause]


async def page_through_dns(client: HttpClient, url: str) -> str:
    """The page that a pod gets under the Service's DNS name. A visitor pod fetches it and prints it to its log.

    The visitor is not one of the Service's pods: a pod that reaches itself takes another path through the kernel.
    """
    pods, name = RESOURCES["Pod"], "hello-visitor"
    await deleted(client, name)
    # Each attempt may take longer than the last, for slow hosts. Only the last one's output goes to the log.
    command = (
        "for seconds in $(seq 2 15); do"
        f" timeout $seconds wget -q -O - {url} >/tmp/out 2>&1 && exec cat /tmp/out;"
        " sleep 1; done 2>/dev/null; cat /tmp/out; exit 1"
    )
    await client.create(
        pods,
        {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": name},
            "spec": {
                "restartPolicy": "Never",
                "terminationGracePeriodSeconds": 0,
                "containers": [{"name": "visitor", "image": "knarr.dev/busybox:1", "command": ["sh", "-c", command]}],
            },
        },
        NAMESPACE,
    )

    async def log() -> str:
        return (await client.request("GET", pods.path(NAMESPACE, name, "log"), accept="*/*")).decode()

    async def ended() -> str | None:
        pod = await client.get(pods, name, NAMESPACE)
        phase = pod.get("status", {}).get("phase", "Pending")
        if phase == "Failed":
            raise failure(f"a pod could not fetch the page from the Service: {(await log()).strip() or 'no response'}")
        return None if phase == "Succeeded" else "; ".join([phase, *pending_reasons(pod)])

    await waited("a pod has fetched the page by the Service's DNS name", ended)
    page = await log()
    await deleted(client, name)
    return page


async def deleted(client: HttpClient, name: str) -> None:
    try:
        await client.delete(RESOURCES["Pod"], name, NAMESPACE, grace_period=0)
    except NotFound:
        return

    async def gone() -> str | None:
        try:
            await client.get(RESOURCES["Pod"], name, NAMESPACE)
        except NotFound:
            return None
        return "there"

    await waited(f"pod/{name} is gone", gone, quiet=True)


async def page_from_host(url: str) -> str:
    """The page that this host gets. The first attempts may come before the last rule is in place."""
    end = time.monotonic() + 60
    while True:
        try:
            return await asyncio.to_thread(fetch, url)
        except OSError as error:
            if time.monotonic() > end:
                raise failure(f"this host could not fetch {url}: {error}") from None
            await asyncio.sleep(0.2)


def fetch(url: str) -> str:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))  # the node is never behind a proxy
    with opener.open(url, timeout=5) as answer:
        return str(answer.read().decode())


async def waited(what: str, state: Callable[[], Awaitable[str | None]], *, quiet: bool = False) -> None:
    """Call `state` until it returns None, and show its other results meanwhile. A new result extends the deadline."""
    seen: set[str] = set()
    while (now := await state()) is not None:
        if now not in seen:
            seen.add(now)
            end = time.monotonic() + WAIT_SECONDS_MAX
            if not quiet:
                say(f"waiting: {what} ({now})")
        if time.monotonic() > end:
            raise failure(f"no progress for {WAIT_SECONDS_MAX:.0f} s while waiting until {what} ({now})")
        await asyncio.sleep(0.1)
    if not quiet:
        say(what)


async def table(client: HttpClient, resource: Resource, namespace: str = "") -> str:
    """A list as kubectl prints it."""
    answer: dict[str, Any] = json.loads(await client.request("GET", resource.path(namespace), accept=TABLE))
    shown = [i for i, column in enumerate(answer["columnDefinitions"]) if column.get("priority", 0) == 0]
    rows = [[answer["columnDefinitions"][i]["name"].upper() for i in shown]]
    rows += [[str(row["cells"][i]) for i in shown] for row in answer.get("rows") or []]
    widths = [max(len(row[i]) for row in rows) + 3 for i in range(len(shown))]
    lines = ["".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip() for row in rows]
    return "\n".join(lines) + "\n"


def failure(message: str) -> SystemExit:
    return SystemExit(f"error: {message}\nhint: see `knarr check`, `knarr status` and `knarr describe pods`")


def say(text: str) -> None:
    print(f"    {text}", file=sys.stderr, flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Apply and show the example.")
    parser.add_argument("--data-dir", default=default_data_dir())
    parser.add_argument("--images", type=Path, required=True)
    arguments = parser.parse_args()
    try:
        config = load(arguments.data_dir)
        load_images(config, arguments.images)
        asyncio.run(main(config))
    except ApiError as error:
        raise SystemExit(f"error: {error}") from None
    except Refusal as refusal:
        raise SystemExit(refusal.text()) from None
