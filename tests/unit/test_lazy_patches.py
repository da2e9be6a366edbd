"""A patch of a name reaches the modules that import it lazily, and ends there too."""

import difflib

import pytest
from knarr.client import kubeconfig


@pytest.mark.parametrize("target", [(difflib, "get_close_matches"), ("difflib.get_close_matches",)])
def test_a_patch_of_the_source_applies_to_a_lazy_import_until_it_ends(target):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(*target, print)
        assert kubeconfig.get_close_matches is print
    assert kubeconfig.get_close_matches is difflib.get_close_matches is not print
