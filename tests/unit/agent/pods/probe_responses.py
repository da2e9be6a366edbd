"""Responses to an HTTP probe, with the verdicts of Go 1.26's client when it is set up as in Kubernetes' pkg/probe/http.

"error" means that the body could not be read. The server closes the connection after a response, unless it ends with
HANG. It gives the response to the request for `/first`, and 200 to the requests in FOUND.
"""

HANG = b"<hang>"
OK, END = b"HTTP/1.1 200 OK\r\n", b"Content-Length: 2\r\n\r\nok"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
CHUNKS = b"2\r\nok\r\n0\r\n\r\n"
FOUND = (b"/", b"/ok", b"/a%20b", b"/%C3%A9", b"/%E9", b"/a%2Fb", b"/ok?a=b&c=%2F", b"/first?q", b"/ok;p", b"/a//b")


def status(line: bytes) -> bytes:
    return line + b"\r\n" + END


def header(line: bytes) -> bytes:
    return OK + line + b"\r\n" + END


def redirect(location: bytes, code: int = 302, rest: bytes = END) -> bytes:
    return b"HTTP/1.1 %d Moved\r\nLocation: %s\r\n%s" % (code, location, rest)


VERDICTS = {
    "success": {
        "plain": OK + END,
        "stays open": OK + END + HANG,
        "299": status(b"HTTP/1.1 299 Odd"),
        "no reason": status(b"HTTP/1.1 200"),
        "empty reason": status(b"HTTP/1.1 200 "),
        "binary reason": status(b"HTTP/1.1 200 \xff\x01"),
        "two spaces": status(b"HTTP/1.1  200 OK"),
        "version 1.0": b"HTTP/1.0 200 OK\r\n\r\nok",
        "version 0.9": status(b"HTTP/0.9 200 OK"),
        "version 2.0": status(b"HTTP/2.0 200 OK"),
        "version 1.0 ignores chunks": b"HTTP/1.0 200 OK\r\nTransfer-Encoding: odd\r\n\r\nok",
        "bare LF": b"HTTP/1.1 200 OK\nContent-Length: 2\n\nok",
        "no headers": OK + b"\r\n",
        "100 first": b"HTTP/1.1 100 Continue\r\n\r\n" + OK + END,
        "many 103 first": b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" * 20 + OK + END,
        "204 with a body": status(b"HTTP/1.1 204 No Content"),
        "204 lacks its body": b"HTTP/1.1 204 No Content\r\nContent-Length: 9\r\n\r\n" + HANG,
        "204 lacks its chunks": b"HTTP/1.1 204 No Content\r\nTransfer-Encoding: chunked\r\n\r\n" + HANG,
        "folded header": header(b"A: b\r\n c\r\n\td"),
        "folded length": OK + b"Content-Length:\r\n 2\r\n\r\nok" + HANG,
        "long header": header(b"Content-Security-Policy: " + b"a" * 70_000),
        "many headers": OK + b"A: b\r\n" * 500 + END,
        "space in a name": header(b"A b: c"),
        "space before a colon": header(b"Content-Length : 99"),
        "empty value": header(b"A:"),
        "Latin-1 value": header(b"A: \xe9"),
        "type twice": header(b"Content-Type: a\r\nContent-Type: b"),
        "bad gzip": header(b"Content-Encoding: gzip"),
        "body too long": OK + END + b"ay",
        "length twice": header(b"Content-Length: 2"),
        "length with zeros": OK + b"content-length:002 \r\n\r\nok" + HANG,
        "cut after 10 KiB": OK + b"Content-Length: 99999\r\n\r\n" + bytes(10240),
        "hangs after 10 KiB": OK + b"\r\n" + bytes(10240) + HANG,
        "large body": OK + b"\r\n" + bytes(300_000),
        "chunks": CHUNKED + CHUNKS + HANG,
        "chunks in upper case": OK + b"Transfer-Encoding: CHUNKED\r\n\r\nA\r\n0123456789\r\n0\r\n\r\n",
        "chunks and a length": OK + b"Content-Length: 99\r\nTransfer-Encoding: chunked\r\n\r\n" + CHUNKS,
        "chunk with an extension": CHUNKED + b"2;a=b\r\nok\r\n0\r\n\r\n",
        "space after a chunk's size": CHUNKED + b"2 \r\nok\r\n0\r\n\r\n",
        "trailer": CHUNKED + b"0\r\nA: b\r\n\r\n",
        "chunk hangs after 10 KiB": CHUNKED + b"ffff\r\n" + bytes(10240) + HANG,
        **{f"redirect {code}": redirect(b"/ok", code) for code in (301, 302, 303, 307, 308)},
        "to a relative path": redirect(b"a/../ok"),
        "to a query": redirect(b"?q"),
        "to a path and a query": redirect(b"/ok?a=b&c=%2F"),
        "to a fragment": redirect(b"/ok#top"),
        "to a parameter": redirect(b"/ok;p"),
        "to two slashes": redirect(b"/a//b"),
        "to a space": redirect(b"/a b"),
        "to UTF-8": redirect(b"/\xc3\xa9"),
        "to Latin-1": redirect(b"/\xe9"),
        "to an escape": redirect(b"/a%2Fb"),
        "to a URL": redirect(b"http://ADDRESS/ok"),
        "to a URL without a path": redirect(b"HTTP://ADDRESS"),
        "to a URL without a scheme": redirect(b"//ADDRESS/ok"),
        "to a URL with a user": redirect(b"http://me@ADDRESS/ok"),
        "two locations": redirect(b"/ok\r\nLocation: /missing"),
        "redirect is cut": redirect(b"/ok", rest=b"Content-Length: 9\r\n\r\n"),
        "long redirect hangs": redirect(b"/ok", rest=b"Content-Length: 9999\r\n\r\n" + HANG),
    },
    "warning": {
        "to another host": redirect(b"http://other.invalid/"),
        "to a mail address": redirect(b"mailto:a@other.invalid"),
        "empty location": redirect(b""),
        "no location": status(b"HTTP/1.1 302 Found"),
        "300": redirect(b"/missing", 300),
        "304": b"HTTP/1.1 304 Not Modified\r\nContent-Length: 9\r\n\r\n" + HANG,
        "399": status(b"HTTP/1.1 399 Odd"),
    },
    "failure": {
        "nothing": b"",
        "silence": HANG,
        "400": status(b"HTTP/1.1 400 Bad Request"),
        "999": status(b"HTTP/1.1 999 Odd"),
        "099": status(b"HTTP/1.1 099 Odd"),
        "101": b"HTTP/1.1 101 Switching Protocols\r\n\r\n" + OK + END,
        "only 100": b"HTTP/1.1 100 Continue\r\n\r\n",
        "no status line": b"ok\r\n\r\n",
        "another protocol": b"SSH-2.0-server\r\n" + HANG,
        "empty line first": b"\r\n" + OK + END,
        "lower case": status(b"http/1.1 200 OK"),
        "version 2": status(b"HTTP/2 200"),
        "four digits": status(b"HTTP/1.1 2000 OK"),
        "tab after the status": status(b"HTTP/1.1 200\tOK"),
        "bare CR": b"HTTP/1.1 200 OK\r\r",
        "headers are cut": OK + b"A: b\r\n",
        "headers hang": OK + b"A: b\r\n" + HANG,
        "no colon": header(b"A"),
        "no name": header(b": a"),
        "first header is folded": header(b" A: b"),
        "bracket in a name": header(b"A(b): c"),
        "tab in a name": header(b"A\t: c"),
        "Latin-1 name": header(b"\xe9: c"),
        "NUL in a value": header(b"A: b\0c"),
        "CR in a value": header(b"A: b\rc"),
        "two lengths": header(b"Content-Length: 3"),
        "list of lengths": OK + b"Content-Length: 2, 2\r\n\r\nok",
        "empty length": OK + b"Content-Length:\r\n\r\n",
        "signed length": OK + b"Content-Length: +2\r\n\r\nok",
        "huge length": OK + b"Content-Length: 9223372036854775808\r\n\r\n",
        "bad length with 204": b"HTTP/1.1 204 No Content\r\nContent-Length: x\r\n\r\n",
        "identity": header(b"Transfer-Encoding: identity"),
        "gzip in chunks": OK + b"Transfer-Encoding: gzip, chunked\r\n\r\n" + CHUNKS,
        "chunked twice": OK + b"Transfer-Encoding: chunked\r\n" * 2 + b"\r\n" + CHUNKS,
        "length as a trailer": OK + b"Trailer: a, content-length\r\nTransfer-Encoding: chunked\r\n\r\n" + CHUNKS,
        "to a missing page": redirect(b"/missing"),
        "to itself": redirect(b"/first"),
        "to a bad escape": redirect(b"/%zz"),
        "to a tab": redirect(b"/o\tk"),
        "to a bad port": redirect(b"http://other.invalid:x/"),
        "to another scheme": redirect(b"ftp://ADDRESS/ok"),
        "short redirect hangs": redirect(b"/ok", rest=b"Content-Length: 9\r\n\r\n" + HANG),
    },
    "error": {
        "body is cut": OK + b"Content-Length: 9\r\n\r\nok",
        "body hangs": OK + b"Content-Length: 9\r\n\r\nok" + HANG,
        "body without an end": OK + b"\r\nok" + HANG,
        "body of 500 is cut": b"HTTP/1.1 500 Error\r\nContent-Length: 9\r\n\r\n",
        "body of a warning is cut": redirect(b"http://other.invalid/", rest=b"Content-Length: 9\r\n\r\n"),
        "chunks hang": CHUNKED + HANG,
        "no last chunk": CHUNKED + b"2\r\nok\r\n",
        "no end after the last chunk": CHUNKED + b"0\r\n",
        "not in chunks": CHUNKED + b"ok\r\n",
        "chunk too long": CHUNKED + b"1\r\nok\r\n0\r\n\r\n",
        "chunks with bare LF": CHUNKED + b"2\nok\n0\n\n",
        "chunk's size with a prefix": CHUNKED + b"0x2\r\nok\r\n0\r\n\r\n",
        "space before an extension": CHUNKED + b"2 ;a\r\nok\r\n0\r\n\r\n",
        "bad trailer": CHUNKED + b"0\r\nA\r\n\r\n",
    },
}

TARGETS = {
    "": "/",
    "ok": "/ok",
    "?a=b": "/?a=b",
    "/ok#top": "/ok",
    "/a/../b//c": "/a/../b//c",
    "/a b%2F": "/a%20b/",
    "/100%?a": "/100%25%3Fa",
    '/{"a"}|': "/%7B%22a%22%7D%7C",
    "//other.invalid/ok": "/ok",
    "http://other.invalid/ok?a": "/ok?a",
}
"""What Go requests for a probe's `path`."""
