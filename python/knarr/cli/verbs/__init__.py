"""The subcommands, one file each, with a click command named `command`."""


def verb_names() -> list[str]:
    import pkgutil  # not at the top, because kubectl's commands do not need it

    return sorted(module.name for module in pkgutil.iter_modules(__path__))
