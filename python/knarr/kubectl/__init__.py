"""kubectl's commands, such as `knarr get pods`. They work with any Kubernetes cluster.

Knows: kubectl's flags, outputs and messages. Does not know: any particular cluster, the store, knarr's own commands.
Whoever calls `knarr` by the name `kubectl` (a link is enough) gets only these commands.

Start reading at main.py. Each command is one file in commands/; get.py is an example. session.py talks to the server,
resource/builder.py finds out which objects the command line is about, and printers/output.py prints them.
"""

from knarr.kubectl.main import is_alias, is_command, main

__all__ = ["is_alias", "is_command", "main"]
