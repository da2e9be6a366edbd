"""Goal: a manifest that kubectl reads gives the same object. Method: kubectl's results for written and generated
texts, which `python -m tests.peers.differential.manifests --record` saves."""

import gzip
import json

from tests.peers.differential.manifests import KNOWN, RECORDED, WRITTEN, read_with_knarr, same

CASES = dict(json.loads(gzip.decompress(RECORDED.read_bytes())))


def test_what_kubectl_reads_gives_the_same_object() -> None:
    accepted = {text: theirs for text, theirs in CASES.items() if theirs is not None}
    assert len(accepted) > 1000
    different = [text for text, theirs in accepted.items() if not same(read_with_knarr(text), theirs)]
    assert different == list(KNOWN)


def test_mistakes_that_kubectl_rejects_are_rejected() -> None:
    read = {text for text in WRITTEN if CASES[text] is None and read_with_knarr(text) is not None}
    # kubectl fails to convert keys between 2**63 and 2**64
    assert read == {"9223372036854775808: a\n", "12345678901234567890: a\n", "0xFFFFFFFFFFFFFFFF: a\n"}
