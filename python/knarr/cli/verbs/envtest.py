"""knarr envtest: a control plane for tests in any language."""

import sys
from pathlib import Path

import click

from knarr.kits.text.printing import print_data
lazy from knarr.testing.envtest import assets, parts
lazy from knarr.testing.envtest.throwaway import run_with_cluster


@click.command(context_settings={"allow_interspersed_args": False})
@click.option(
    "--dir",
    "directory",
    type=click.Path(file_okay=False, path_type=Path),
    help="Where to write the stand-ins.  [default: in ~/.cache/knarr]",
)
@click.argument("program", nargs=-1, metavar="[-- PROGRAM [ARGUMENT]...]")
def command(directory: Path | None, program: tuple[str, ...]) -> None:
    """Run tests against a throwaway cluster, without root.

    Without a program, print a directory with stand-ins for etcd, kube-apiserver and kubectl, for Go's envtest. With a
    program, start a cluster, run the program with KUBECONFIG set, and remove the cluster.

    \b
      KUBEBUILDER_ASSETS=$(knarr envtest) go test ./...
      knarr envtest -- npm test

    KNARR_ENVTEST chooses what runs beside the API server: all, none, or a list such as
    garbage_collector,namespace,scheduler,nodes=3. The default is none for Go's envtest, and all for a program."""
    if program and directory:
        raise click.UsageError("--dir cannot be used with a program.")
    if program:
        sys.exit(run_with_cluster(program))
    # Validate KNARR_ENVTEST now, because a mistake is easier to see here than in the test suite's output.
    parts.chosen_parts()
    print_data(str(assets.write(directory) if directory else assets.write_to_cache()))
