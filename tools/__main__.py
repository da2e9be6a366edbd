"""The entry point: `python -m tools generate [TARGET] [--check]`, `python -m tools bench [PART ...]`, `python -m
tools scale NODES ...`, `python -m tools scenarios`, `python -m tools peer COMMAND ...`."""

import argparse
import importlib
import sys
from dataclasses import fields

from bench.harness import main as benchmarks
lazy from bench import scenarios
lazy from bench.scale import measure as sizes
lazy from tests.support.peer import run_against

GENERATORS = {
    "schema": ("tools.gen_schema", "the tables of Kubernetes' API types, from its Go sources"),
    "gates": ("tools.gen_gates", "the page of feature gates, and the fields of those that are off"),
    "policy": ("tools.gen_policy", "the bootstrap roles and bindings, from Kubernetes' Go sources"),
    "cri": ("tools.gen_cri", "the messages of the container runtime interface, from proto/"),
    "csi": ("tools.gen_csi", "the messages of CSI drivers and their registration"),
    "devices": ("tools.gen_devices", "the messages of device plugins and of the pod-resources socket"),
    "containerd": ("tools.gen_containerd", "the client of containerd's API, from proto/containerd/"),
    "natives": ("tools.gen_natives", "the list of the kinds' Rust files"),
    "names": ("tools.gen_names", "what Kubernetes' tables say of each kind: names, scope, verbs, columns"),
    "kinds": ("tools.gen_kinds", "the built-in kinds' documents, for the Rust tests that judge them"),
    "resources": ("tools.gen_resources", "a constant for each built-in resource, for clients"),
    "roles": ("tools.gen_roles", "the controllers' roles, from what they declare to write"),
    "types": ("tools.gen_types", "the fields of every stable kind, and the keys of the agent's Pod, for type checkers"),
    "endpoints": ("tools.gen_endpoints", "docs/reference/endpoints.md: every endpoint, and its language"),
    "reference": ("tools.gen_reference", "the other pages of docs/reference: kinds, commands and flags"),
    "python": ("tools.gen_python", "the reference of the public Python API, from the docstrings"),
    "results": ("tools.gen_results", "the tables of measured figures, from bench/results.json"),
    "public": ("tools.gen_public", "the record of the public names, commands, flags and routes"),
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
    bench = tools.add_parser("bench", help="measure the figures of docs/reference/benchmarks.md")
    parts_help = f"what to measure: {', '.join(benchmarks.PARTS)} (default: {' '.join(benchmarks.HEADLINE)})"
    bench.add_argument("parts", nargs="*", help=parts_help)
    scale = tools.add_parser(
        "scale", help="the figures of docs/reference/scale.md: clusters of so many hollow nodes each"
    )
    scale.add_argument("nodes", nargs="+", type=int)
    scale.add_argument("--pods", type=int, default=10, metavar="N", help="pods on each node (default: 10)")
    scale.add_argument("--failover", action="store_true", help="change workloads, restart each master, lose the leader")
    scale.add_argument("--no-restarts", action="store_true", help="with --failover: only lose the leader")
    scale.add_argument("--release", action="store_true", help="the masters are those of the last release")
    scale.add_argument("--etcd", action="store_true", help="on an external etcd of three members")
    scale.add_argument("--no-history", action="store_true", help="switch the history off")
    for measuring in (bench, scale):
        measuring.add_argument("--record", action="store_true", help="update the documents; needs an idle machine")
    peer = tools.add_parser("peer", help="run a command against a throwaway Kubernetes, which KUBECONFIG names")
    peer.add_argument("--no-controllers", action="store_true", help="start only etcd and kube-apiserver")
    peer.add_argument("command", nargs=argparse.REMAINDER, help="{server}, {cert} and {key} are replaced")
    tools.add_parser("scenarios", help="a small run of each of knarr load's scenarios against the peer")
    options = parser.parse_args(argv)
    if options.tool == "scale":
        if options.no_restarts and not options.failover:
            parser.error("scale: --no-restarts needs --failover")
        if options.no_history and options.record:
            parser.error("scale: --no-history is not recorded")
        variant = sizes.Variant(**{each.name: getattr(options, each.name) for each in fields(sizes.Variant)})
        code = sizes.main(options.nodes, variant, options.record)
        return max(code, generate("results", check=False)) if options.record else code
    if options.tool == "peer":
        if not options.command:
            parser.error("peer: name a command, for example sh")
        return run_against(options.command, controllers=not options.no_controllers)
    if options.tool == "scenarios":
        return scenarios.main()
    if options.tool == "bench":
        unknown = ", ".join(sorted(set(options.parts) - set(benchmarks.PARTS)))
        if unknown:
            parser.error(f"bench: unknown {unknown}; there is {', '.join(benchmarks.PARTS)}")
        code = benchmarks.main(options.parts or benchmarks.HEADLINE, options.record)
        return max(code, generate("results", check=False)) if options.record else code
    return generate(options.target, options.check)


if __name__ == "__main__":
    sys.exit(main())
