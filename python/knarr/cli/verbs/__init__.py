"""The subcommands, one file each, with a click command named `command`."""

import os


def verb_names() -> list[str]:
    """Every command calls this, so it avoids pkgutil, which would import `inspect`."""
    files = (name for name in os.listdir(__path__[0]) if name.endswith(".py") and name != "__init__.py")
    return sorted(name.removesuffix(".py") for name in files)
