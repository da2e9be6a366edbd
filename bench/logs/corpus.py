"""Log files as containerd writes them, from a seed: half of the pods write JSON, the others text."""

import random
import time
from collections.abc import Callable
from pathlib import Path

PODS = 20
SECONDS = 24 * 3600
NAMESPACE = "shop"
_METHODS = ("GET", "GET", "GET", "POST", "PUT", "DELETE")
_THINGS = ("orders", "carts", "users", "products", "payments", "reviews", "sessions", "shipments")
_STATUSES = (200,) * 90 + (201, 204, 301, 304, 304, 400, 401, 404, 404, 500)
_AGENTS = ("curl/8.5.0", "Go-http-client/2.0", "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0")
_EVENTS = ("request served", "cache miss", "row updated", "job queued", "token renewed", "price computed")
_ERRORS = ("upstream timeout", "connection refused")
_ERROR_SHARE = 0.001


def _json(rng: random.Random, stamp: str) -> str:
    level, event = ("error", rng.choice(_ERRORS)) if rng.random() < _ERROR_SHARE else ("info", rng.choice(_EVENTS))
    return (
        f'{{"ts":"{stamp}Z","level":"{level}","msg":"{event}","method":"{rng.choice(_METHODS)}",'
        f'"path":"/api/{rng.choice(_THINGS)}/{rng.getrandbits(17)}","status":{rng.choice(_STATUSES)},'
        f'"took_ms":{rng.expovariate(0.02):.1f},"trace":"{rng.getrandbits(64):016x}"}}'
    )


def _text(rng: random.Random, stamp: str) -> str:
    kind = rng.random()
    if kind < _ERROR_SHARE:
        return f"{stamp} ERROR [pool-{rng.getrandbits(3)}] {rng.choice(_ERRORS)} after {rng.getrandbits(12)} ms"
    if kind < 0.3:
        thing = f"{rng.choice(_THINGS)} id={rng.getrandbits(20)}"
        return f"{stamp} INFO [pool-{rng.getrandbits(3)}] {rng.choice(_EVENTS)}: {thing}"
    return (
        f'10.244.{rng.getrandbits(3)}.{rng.getrandbits(8)} - - [{stamp[:19]}] "{rng.choice(_METHODS)} '
        f'/{rng.choice(_THINGS)}/{rng.getrandbits(17)} HTTP/1.1" {rng.choice(_STATUSES)} {rng.getrandbits(14)} '
        f'"-" "{rng.choice(_AGENTS)}"'
    )


def write(directory: Path, text_bytes: int, end: int) -> int:
    """Write POD.log for each pod, with lines of the day before `end` (seconds). Returns the number of lines."""
    directory.mkdir(parents=True)
    makers = (_json, _text)
    return sum(_write_pod(directory, number, makers[number % 2], text_bytes // PODS, end) for number in range(PODS))


def _write_pod(directory: Path, number: int, make: Callable[[random.Random, str], str], size: int, end: int) -> int:
    rng = random.Random(number)
    count = size * 1000 // sum(len(make(rng, "0" * 23)) + 1 for _ in range(1000))
    step, second, prefix = SECONDS * 10**9 // count, 0, ""
    with (directory / f"web-{number}.log").open("w") as file:
        for at in range((end - SECONDS) * 10**9, end * 10**9, step)[:count]:
            whole, nanos = divmod(at + int(rng.random() * step), 10**9)
            if whole != second:
                second, prefix = whole, time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(whole))
            stamp = f"{prefix}.{nanos:09d}"
            file.write(f"{stamp}Z stdout F {make(rng, stamp[:23])}\n")
    return count
