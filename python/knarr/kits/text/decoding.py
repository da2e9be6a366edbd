"""Turns the content of a user's file into text."""

import codecs


def decode_text(data: bytes, errors: str = "strict") -> str:
    """Decode UTF-8, or the UTF-16 that Windows PowerShell's `>` writes, and drop the byte order mark.

    Raises UnicodeDecodeError, unless `errors` names another handler of `bytes.decode`.
    """
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return data.decode("utf-16", "replace" if errors == "surrogateescape" else errors)  # It escapes only UTF-8.
    return data.decode("utf-8-sig", errors)
