"""The program `knarr`: it has commands of its own in verbs/, and those of kubectl (knarr.kubectl).

Exit codes: 0 success, 1 failure (`error:` and `hint:` on standard error), 2 invalid command line.

Imports only what every command needs: `knarr get pods` should take no longer than with kubectl.
"""

import atexit
import gc
import os
import sys
from pathlib import Path

from knarr.cli.client_setup import local_kubeconfig, use_utf8_output
from knarr.cli.verbs import verb_names
from knarr.kits.text.printing import echo, print_data
lazy from knarr import kubectl
lazy from knarr.cli.colors import highlight
lazy from knarr.cli.completion import complete
lazy from knarr.cli.root import root
lazy from knarr.cluster.refusal import Refusal, os_error_refusal
lazy from knarr.kubectl import plugins
lazy from knarr.kubectl.main import with_help_flag

#: Most of kubectl's commands allocate fewer objects than this, so the garbage collector never runs.
_ALLOCATIONS_BETWEEN_COLLECTIONS = 200_000


def main() -> None:
    """Entry point of the script `knarr`."""
    atexit.register(gc.freeze)  # Otherwise Python would search all objects for cycles several times at exit.
    usual_thresholds = gc.get_threshold()
    gc.set_threshold(_ALLOCATIONS_BETWEEN_COLLECTIONS)
    open_standard_files()
    name, arguments = Path(sys.argv[0]).name, sys.argv[1:]
    if "help" in arguments:
        arguments = with_help_flag(arguments)
    if not name.startswith("kubectl") and arguments[:1] == ["__complete"] and _complete_own(arguments[1:]):
        return
    if name.startswith("kubectl") or _is_for_kubectl(arguments):
        use_utf8_output()
        others = {} if name.startswith("kubectl") else dict.fromkeys(verb_names(), "")
        sys.exit(kubectl.main(arguments, name, local_kubeconfig, others))

    gc.set_threshold(*usual_thresholds)
    try:
        root(arguments, prog_name="knarr")
    except Refusal as refusal:
        echo(refusal.text(), err=True, painter=highlight)
        sys.exit(1)
    except OSError as cause:  # For example, the disk is full or a permission is missing.
        echo(os_error_refusal(cause).text(), err=True, painter=highlight)
        sys.exit(1)


def _complete_own(words: list[str]) -> bool:
    """Print the completions of the last word, if it belongs to one of knarr's own commands."""
    if not {*words[:-1]} & {*verb_names()} or _is_for_kubectl(words[:-1]):
        return False
    if (candidates := complete(words[:-1], words[-1])) is not None:
        print_data(candidates)
    return candidates is not None


def _is_for_kubectl(arguments: list[str]) -> bool:
    """Whether this is a command, alias or plugin of kubectl. knarr's own commands win, without importing kubectl."""
    if {*arguments[:1]} & {*verb_names()}:
        return False
    return kubectl.is_command(arguments) or kubectl.is_alias(arguments) or plugins.find(arguments) is not None


def open_standard_files() -> None:
    """If the caller closed standard input, output or error, open /dev/null in its place. Otherwise one of our files
    could get that file descriptor, and we and all children would write to the file by mistake."""
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= 2:
        os.set_inheritable(descriptor, True)
    os.close(descriptor)
    if sys.stderr is None:
        sys.stderr = os.fdopen(2, "w", closefd=False)
