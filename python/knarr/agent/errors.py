"""Errors that a user can get when the agent starts."""


class AgentError(Exception):
    """The agent cannot start or continue. `hint` tells the user what to do."""

    def __init__(self, message: str, hint: str = "") -> None:
        super().__init__(f"{message}\nhint: {hint}" if hint else message)
        self.message = message
        self.hint = hint


class ImageMissing(AgentError):
    """The runtime does not have an image."""
