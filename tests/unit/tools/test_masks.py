"""The masks with which tests compare knarr's answers with Kubernetes'."""

import pytest
from knarr.controllers.runtime.objects import safe_encode_hash

from tests.peers.oracle.same import masked
from tests.support.transcripts import normalize


@pytest.mark.parametrize("number", [100_000, 8_080_869, 12_345_678, 123_456_789, 2**32 - 1])
def test_a_template_hash_is_masked_even_if_it_is_short(number):
    digest = safe_encode_hash(number)
    assert normalize(f"pod/web-{digest}-fnks6 rs/web-{digest}") == "pod/web-HASH-RANDOM rs/web-HASH"
    assert normalize(f"pod-template-hash={digest}") == "pod-template-hash=HASH"
    assert masked(f"pod web-{digest}-fnks6") == "pod web-HASH-xxxxx"
