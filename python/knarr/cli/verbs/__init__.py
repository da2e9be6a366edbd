"""The subcommands, one file each, with a click command named `command`."""

lazy import pkgutil


def verb_names() -> list[str]:
    return sorted(module.name for module in pkgutil.iter_modules(__path__))
