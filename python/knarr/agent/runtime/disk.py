"""Makes the runtimes' files safe against a power cut."""

import ctypes
import json
import logging
import os
from pathlib import Path
from typing import Any

log = logging.getLogger(__name__)


def read_state(path: Path) -> Any:
    """The JSON in a file; None if the file is missing or was not written completely."""
    try:
        return json.loads(path.read_bytes())
    except FileNotFoundError:
        return None
    except ValueError as error:
        log.debug("ignoring a damaged state file", extra={"path": path, "error": error})
        return None


def flush_images(directory: str) -> None:
    """Sync the filesystem that holds a runtime's images. Blocks; a failure is logged.

    Runtimes record an image as unpacked while its files are still in the page cache. After a power cut these files
    would be empty, and the image would never be unpacked again.
    """
    try:
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            if ctypes.CDLL(None, use_errno=True).syncfs(descriptor) != 0:
                raise OSError(os.strerror(ctypes.get_errno()))
        finally:
            os.close(descriptor)
    except OSError as error:
        log.warning("could not flush images to disk", extra={"directory": directory, "error": error})
