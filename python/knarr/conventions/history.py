"""What the server's history and its clients agree on."""

from typing import Final

#: A server whose history is off responds with this reason in `details.causes`.
HISTORY_OFF: Final = "HistoryOff"
