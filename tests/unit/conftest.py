"""Keeps the unit tests independent of the machine."""

import os

import pytest
from knarr.kits.system import kernel_log


@pytest.fixture(scope="module", autouse=True)
def empty_kernel_log():
    """Each probe of a directory would read the whole log, and report the disk errors that other tests have caused."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(kernel_log, "PATH", os.devnull)
        yield
