"""Goal: what `-o kyaml` prints is read back unchanged. Method: random documents."""

from hypothesis import given
from hypothesis import strategies as st
from knarr.files.documents import documents
from knarr.kubectl.printers.kyaml import kyaml_dump

TEXT = st.text(max_size=8) | st.text(' \t\n\r\xa0\u2003\\"#:-._01enoxy', max_size=8)
VALUES = st.recursive(
    TEXT | st.none() | st.booleans() | st.integers(-(2**63), 2**63 - 1),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(TEXT, inner, max_size=3),
    max_leaves=8,
)


@given(VALUES)
def test_a_document_is_read_back_unchanged(value):
    assert list(documents(kyaml_dump({"value": value}).encode())) == [{"value": value}]
