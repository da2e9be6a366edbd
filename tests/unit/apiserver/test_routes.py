"""Goal: every route written in Python has its user's share of the threads, follows the API's conventions, and may send
requests to the server that called it. Method: a server in this process, with handlers that block or call each other."""

import json
import re
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from knarr.apiserver import ApiServer, routes
from knarr.apiserver.aggregation import Aggregator
from knarr.apiserver.context import BuiltInRoute
from knarr.apiserver.http import Request, Response, Route, User
from knarr.apiserver.options import HostHooks
from knarr.errors import StatusError

from tests.support.composed import configure, options_of
from tests.support.polling import eventually

ADMIN = User("admin", groups=("system:masters",))


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServer]:
    made = ApiServer.open(options_of(configure(str(tmp_path_factory.mktemp("routes") / "data"), "127.0.0.1", 7443)))
    yield made
    made.stop()


def ask(server: ApiServer, request: Request) -> Response:
    """The number in the path, counted down by as many requests."""
    left = int(request.params["left"])
    if not left:
        return Response(200, b"0")
    code, _, body, _ = server.gateway.call(request.user, "GET", f"/ask/{left - 1}")
    return Response(code, body + b" %d" % left)


def test_a_handler_asks_its_own_server(server: ApiServer) -> None:
    route = Route("GET", "/ask/{left}", ask, authorizes=True)
    server.add_route(route)
    code, _, body, _ = server.gateway.call(User("tenant"), "GET", "/ask/5")
    assert (code, body) == (200, b"0 1 2 3 4 5")
    server.remove_route(route)
    assert server.gateway.call(ADMIN, "GET", "/ask/5")[0] == 404


def test_a_user_gets_a_share_of_the_threads_and_what_times_out_never_runs(server: ApiServer) -> None:
    begun, release = [], threading.Event()

    def work(_: ApiServer, request: Request) -> Response:
        begun.append(request.params["how"])
        if request.params["how"] == "slow":
            release.wait()
        return Response(200, b"")

    def call(namespace: int, account: int, how: str) -> int:
        return server.gateway.call(User(f"system:serviceaccount:{namespace}:{account}"), "GET", f"/job/{how}")[0]

    server.add_route(Route("GET", "/job/{how}", work, authorizes=True))
    with ThreadPoolExecutor(32) as threads, ExitStack() as stack:
        stack.callback(release.set)
        for namespace in range(8):
            assert call(namespace, 0, "quick") == 200
            for account in range(4):
                threads.submit(call, namespace, account, "slow")
            eventually(lambda wanted=4 * (namespace + 1): begun.count("slow") == wanted)
            assert call(namespace, 4, "late?timeout=10ms") == 504
        assert server.gateway.call(ADMIN, "GET", "/job/quick")[0] == 200
    assert call(0, 0, "quick") == 200 and "late" not in begun


def test_no_route_of_knarr_makes_a_change_in_a_dry_run(server: ApiServer) -> None:
    for route in routes.all_routes():
        if route.method != "GET":
            path = re.sub(r"\{.*?\}", "a", route.pattern)
            code, _, body, _ = server.gateway.call(ADMIN, route.method, f"{path}?dryRun=All")
            assert code == 400 and b"dryRun is not supported" in body, route.pattern


@pytest.mark.parametrize(
    "field",
    ["settingsOnly", "replaces", "member", "featureLevel", "security", "knownSettings", "kind", "apiVersion"],
)
def test_a_wrong_type_in_a_request_to_join_is_not_taken_as_absent(server: ApiServer, field: str) -> None:
    right = {"settingsOnly": bool, "replaces": bool, "featureLevel": int, "security": dict}
    values = [each for each in (False, 0, {}, [None]) if type(each) is not right.get(field)]
    for value in values + [None] * (field not in ("kind", "apiVersion")):
        body = json.dumps({"settingsOnly": True, field: value}).encode()
        code, _, response, _ = server.gateway.call(ADMIN, "POST", "/knarr/v1/join", body=body)
        assert code == 400 and f"{field} must be".encode() in response, value


@pytest.mark.parametrize(
    ("method", "path"),
    [
        ("DELETE", "/knarr/v1/members/a?leaving=null"),
        ("GET", "/api/v1/componentstatuses?limit=null"),
        ("GET", "/apis/metrics.k8s.io/v1beta1/pods?timeoutSeconds=soon"),
    ],
)
def test_an_option_of_the_wrong_type_is_rejected(server: ApiServer, method: str, path: str) -> None:
    assert server.gateway.call(ADMIN, method, path)[0] == 400


def test_a_mistyped_dry_run_is_not_a_real_run() -> None:
    def dry_run(*values: str) -> bool:
        pairs = [("dryRun", each) for each in values]
        return Request(ADMIN, "POST", "/", {}, dict(pairs), {}, b"", pairs).dry_run

    assert dry_run("All") and not dry_run()
    for values in (["all"], ["true"], [""], ["All", ""], ["", "All"]):
        with pytest.raises(StatusError, match="Unsupported value"):
            dry_run(*values)


@pytest.mark.parametrize("path", ["logs", "leadership", "masters", "security"])
def test_the_routes_of_knarr_take_a_timeout(server: ApiServer, path: str) -> None:
    codes = [server.gateway.call(ADMIN, "GET", f"/knarr/v1/{path}?timeout={text}")[0] for text in ("1m", "soon")]
    assert codes == [200, 400]


@pytest.mark.parametrize(
    ("user", "body", "code", "levels"),
    [
        (ADMIN, b"warning\n", 200, ["warning"]),
        (ADMIN, b"3", 200, ["info"]),
        (ADMIN, b"10", 200, ["debug"]),
        *((ADMIN, body, 400, []) for body in (b"", b"-1", b"loud", b"\xff", b"9" * 20)),
        (User("system:node:a", groups=("system:nodes", "system:authenticated")), b"4", 403, []),
    ],
)
def test_only_an_administrator_sets_the_log_level(server, monkeypatch, user, body, code, levels) -> None:
    applied: list[str] = []
    monkeypatch.setattr(server._context, "host", HostHooks(set_log_level=applied.append))
    assert server.gateway.call(user, "PUT", "/debug/flags/v", body=body)[0] == code
    assert applied == levels


def test_a_handler_and_an_aggregator_still_get_the_whole_server(server: ApiServer) -> None:
    server.add_route(Route("GET", "/whole", lambda given, _: Response(200 if given is server else 500, b"")))
    assert server.gateway.call(ADMIN, "GET", "/whole")[0] == 200
    aggregator = Aggregator(server)
    aggregator.look(0)
    assert aggregator.snapshot == server.aggregator.snapshot


def test_built_in_routes_get_only_the_context(server: ApiServer) -> None:
    assert {type(route) for route in routes.all_routes()} == {BuiltInRoute}
    server.add_route(BuiltInRoute("GET", "/part", lambda given, _: Response(200, type(given).__name__.encode())))
    assert server.gateway.call(ADMIN, "GET", "/part")[2] == b"RouteContext"


def test_mistakes_in_a_route_are_reported_where_they_are_made(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(ValueError, match="must be 'GET'"):
        BuiltInRoute("get", "/ask", ask)
    monkeypatch.setattr("knarr.apiserver.routes.security.ROUTES", routes.all_routes()[:1])
    with pytest.raises(ValueError, match=r"security\.py repeats the route"):
        routes.all_routes()
