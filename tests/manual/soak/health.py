"""What must hold all the time: nodes are Ready, containers run on, and no part of knarr ends."""

import http.client
import json
from collections.abc import Callable
from contextlib import closing
from urllib.parse import urlencode

from tests.manual.soak.chores import PORT, container_status
from tests.manual.soak.site import Object, Site, path_of
from tests.support.clusters import run

ESTABLISHED = "01"  # a state in /proc/net/tcp


def check_ready(node: Object) -> None:
    ready = next(each for each in node["status"]["conditions"] if each["type"] == "Ready")
    assert ready["status"] == "True", f"{node['metadata']['name']} is NotReady: {ready.get('message')}"


def watch_nodes(site: Site, report: Callable[[str], None]) -> None:
    """Report each version of a Node that is not Ready. Never returns; raises if it may have missed one."""
    query = {"watch": "true", "allowWatchBookmarks": "true"}
    while True:
        with closing(http.client.HTTPSConnection(site.master.address, site.master.port, context=site.tls)) as link:
            link.request("GET", f"/api/v1/nodes?{urlencode(query)}")
            for event in map(json.loads, link.getresponse()):
                assert event.get("type", "ERROR") != "ERROR", f"the watch of the nodes failed: {event}"
                query["resourceVersion"] = event["object"]["metadata"]["resourceVersion"]
                try:
                    if event["type"] != "BOOKMARK":
                        check_ready(event["object"])
                except AssertionError as error:
                    report(str(error))


def check_printer(site: Site, home: str) -> None:
    """After its clients have left, the printer prints on, and has no connection any more."""
    pod = path_of(home, "pods/printer")

    def last_line() -> str:
        return site.get(f"{pod}/log?tailLines=1")

    def has_no_connection() -> bool:
        command = (site.master.program, "-n", home, "exec", "printer", "--", "cat", "/proc/net/tcp", "/proc/net/tcp6")
        done = run(*command, timeout=site.options.deadline_seconds, KUBECONFIG=str(site.master.kubeconfig))
        assert done.out, done.err
        rows = [line.split() for line in done.out.splitlines()]
        connections = [row for row in rows if row[1].endswith(f":{PORT:04X}") and row[3] == ESTABLISHED]
        assert not connections, f"{len(connections)} are open"
        return True

    earlier = site.wait("the printer's log", last_line)
    site.wait("the printer's log to grow", lambda: last_line() not in ("", earlier))
    site.wait("the end of the printer's connections", has_no_connection)
    status = container_status(site, pod)
    assert status["restartCount"] == 0, f"the printer was restarted: {status['lastState']}"


def check_same_processes(earlier: dict[str, int], now: dict[str, int]) -> None:
    """Both have process ids by name. A restart would also hide a leak."""
    ended = [name for name, pid in earlier.items() if now.get(name) != pid]
    assert not ended, f"these processes have ended: {', '.join(ended)}"
