"""How a built-in controller reads the settings of its master."""

from knarr.controllers.runtime.declare import Views
from knarr.settings.declarations import Settings

_DEFAULTS = Settings()


def host_settings(views: Views) -> Settings:
    """The master's settings, or the defaults if the controllers run without a host."""
    settings: Settings = views.settings.get("host", _DEFAULTS)
    return settings
