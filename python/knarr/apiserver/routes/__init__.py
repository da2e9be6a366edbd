"""Cold routes, one file each: requests that are rare enough to be handled in Python. `all_routes` returns them."""

import importlib
import pkgutil

from knarr.apiserver.http import Route


def all_routes() -> list[Route]:
    """The routes of every module of this package, in the modules' order by name. Raises ValueError for a duplicate."""
    found: list[Route] = []
    for module in sorted(pkgutil.iter_modules(__path__), key=lambda each: each.name):
        for route in importlib.import_module(f"{__name__}.{module.name}").ROUTES:
            if any((each.method, each.pattern) == (route.method, route.pattern) for each in found):
                raise ValueError(f"routes/{module.name}.py repeats the route {route.method} {route.pattern}")
            found.append(route)
    return found
