"""Has the API server make a check that needs more rights than the user may have."""

from collections.abc import Mapping

from knarr.client.errors import ApiError, ConnectionFailed, Forbidden, NotFound
from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.kits.objects import Object
from knarr.releasing.stalls import is_knarr


class NotRead(Exception):
    """A check could not be made. The message says why."""


def ask_server(http: HttpClient, path: str, query: Mapping[str, str]) -> Object | None:
    """The result of a check; None if the cluster is not knarr's. The client must be a blocking one.

    Raises NotRead, ApiError.
    """
    try:
        return finish(http.call("GET", path, query))
    except ConnectionFailed:
        raise
    except (Forbidden, NotFound) as error:
        if not is_knarr(http):
            return None
        lacks_route = isinstance(error, NotFound) or f'"{path}"' in error.message
        raise NotRead("the master runs an earlier release of knarr" if lacks_route else error.message) from None
    except ApiError as error:
        raise NotRead(error.message) from None
