"""The entry point: `python -m tools generate [TARGET] [--check]`, `python -m tools bench [PART ...]`, `python -m
tools scale NODES ...`, `python -m tools scenarios`."""

from __future__ import annotations

import argparse
import importlib
import sys

GENERATORS = {
    "schema": ("tools.gen_schema", "the tables of Kubernetes' API types, from its Go sources"),
    "cri": ("tools.gen_cri", "the messages of the container runtime interface, from proto/"),
    "containerd": ("tools.gen_containerd", "the client of containerd's API, from proto/containerd/"),
    "natives": ("tools.gen_natives", "the list of the kinds' Rust files"),
    "names": ("tools.gen_names", "what Kubernetes' tables say of each kind: names, scope, verbs, columns"),
    "kinds": ("tools.gen_kinds", "the built-in kinds' documents, for the Rust tests that judge them"),
    "roles": ("tools.gen_roles", "the controllers' roles, from what they declare to write"),
    "types": ("tools.gen_types", "the fields of every stable kind, for editors and type checkers"),
    "endpoints": ("tools.gen_endpoints", "docs/reference/endpoints.md: every endpoint, and its language"),
    "reference": ("tools.gen_reference", "the other pages of docs/reference: kinds, commands and flags"),
    "scale": ("tools.gen_scale", "docs/scale.svg: the plot of what was measured, from bench/scale/results.json"),
}
"""Target to the module with `run(check) -> exit code`, and a description of its output."""


def generate(target: str | None, check: bool) -> int:
    """Generate the output of one target or of all, or compare it if `check` is set. Returns the highest exit code."""
    targets = [target] if target else list(GENERATORS)
    # imported one by one, because the targets have different requirements (Go sources, protoc, the core)
    codes: list[int] = [importlib.import_module(GENERATORS[each][0]).run(check=check) for each in targets]
    return max(codes)


def main(argv: list[str] | None = None) -> int:
    """Run one tool. argv: without the program's name; None takes the process's.

    Returns the exit code: 1 if --check found a difference, 2 if the sources are not available.
    """
    parser = argparse.ArgumentParser(prog="python -m tools", description="What the repository is kept with.")
    tools = parser.add_subparsers(dest="tool", required=True)
    lines = "\n".join(f"  {name:<10} {what}" for name, (_, what) in GENERATORS.items())
    making = tools.add_parser(
        "generate",
        help="make the committed files that follow from others",
        description=f"Make the committed files that follow from others; without a target all of them.\n\n{lines}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    making.add_argument("target", nargs="?", choices=list(GENERATORS))
    making.add_argument("--check", action="store_true", help="compare with what is committed instead of writing")
    bench = tools.add_parser("bench", help="the figures of docs/benchmarks.md, beside the peer's where one is there")
    bench.add_argument(
        "parts", nargs="*", help="what to measure: cost, rates, node, memory, programs, masters (default: all)"
    )
    scale = tools.add_parser("scale", help="the figures of docs/scale.md: clusters of so many hollow nodes each")
    scale.add_argument("nodes", nargs="+", type=int)
    scale.add_argument("--light", action="store_true", help="Leases every 40 s and 3 watches a node, not 10 s and 18")
    scale.add_argument("--pods", type=int, default=10, metavar="N", help="pods on each node (default: 10)")
    scale.add_argument("--peer", action="store_true", help="measure the peer (KNARR_PEERS, PEERS), not knarr")
    tools.add_parser("scenarios", help="a small run of each of knarr load's scenarios against the peer")
    options = parser.parse_args(argv)
    if options.tool == "scale":
        from bench.scale import measure as sizes

        return sizes.main(options.nodes, pods=options.pods, light=options.light, peer=options.peer)
    if options.tool == "scenarios":
        from bench import scenarios

        return scenarios.main()
    if options.tool == "bench":
        from bench import main as measure  # needs a built knarr

        unknown = ", ".join(sorted(set(options.parts) - set(measure.PARTS)))
        if unknown:
            parser.error(f"bench: unknown {unknown}; there is {', '.join(measure.PARTS)}")
        return measure.main(options.parts)
    return generate(options.target, options.check)


if __name__ == "__main__":
    sys.exit(main())
