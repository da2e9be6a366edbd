"""The subcommands of `knarr compose`. Their group is in verbs/compose.py."""
