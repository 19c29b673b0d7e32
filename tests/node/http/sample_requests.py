"""Valid and invalid requests by RFC 9112, and an application that echoes them."""

from __future__ import annotations

import re
from typing import Any

LAST = b"GET /last HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"


async def echo(scope: Any, receive: Any, send: Any) -> None:
    """Echo method, target, host and body."""
    body = b""
    more = True
    while more:
        message = await receive()
        assert message["type"] == "http.request"
        body += message["body"]
        more = message["more_body"]
    host = dict(scope["headers"]).get(b"host", b"-")
    target = scope["raw_path"] + b"?" * bool(scope["query_string"]) + scope["query_string"]
    answer = b"%b %b %b <%b>" % (scope["method"].encode(), target, host, body)
    headers = [(b"content-length", b"%d" % len(answer))]
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    await send({"type": "http.response.body", "body": answer})


def get(*lines: bytes, first: bytes = b"GET / HTTP/1.1", host: bytes = b"Host: x") -> bytes:
    return b"".join(line + b"\r\n" for line in (first, host, *lines)) + b"\r\n"


def post(*lines: bytes, body: bytes = b"") -> bytes:
    return get(*lines, first=b"POST / HTTP/1.1") + body


def chunked(body: bytes, coding: bytes = b"chunked") -> bytes:
    return post(b"Transfer-Encoding: " + coding, body=body)


def bodies(answers: bytes) -> list[bytes]:
    """Return the bodies of all responses, each as long as it says."""
    found = []
    while answers:
        head, _, answers = answers.partition(b"\r\n\r\n")
        length = re.search(rb"(?i)content-length: (\d+)", head)
        assert length is not None, head
        found.append(answers[: int(length[1])])
        answers = answers[int(length[1]) :]
    return found


# Every case is followed by another request, which is only understood if the first one ends where
# it should.
ANSWERED = {
    "plain": (get(), b"GET / x <>"),
    "HTTP/1.0 that stays": (
        get(b"Connection: Keep-Alive", first=b"GET /old HTTP/1.0"),
        b"GET /old x <>",
    ),
    "HTTP/1.0 without a host": (
        b"GET /old HTTP/1.0\r\nConnection: keep-alive\r\n\r\n",
        b"GET /old - <>",
    ),
    "an empty line before": (b"\r\n" + get(), b"GET / x <>"),
    "empty lines before": (b"\r\n\r\n\r\n" + get(), b"GET / x <>"),
    "blanks around a value": (get(host=b"Host: \t x \t "), b"GET / x <>"),
    "no blank before a value": (get(host=b"hOST:x"), b"GET / x <>"),
    "an empty value": (get(b"Accept:", b"X-Blank: \t "), b"GET / x <>"),
    "letters beyond ASCII": (get("X-Town: Köln".encode(), b"X: \xff\x80"), b"GET / x <>"),
    "a name of odd characters": (get(b"!#$%&'*+-.^_`|~09: ++"), b"GET / x <>"),
    "many connection options": (get(b"Connection: , Foo ,keep-alive,"), b"GET / x <>"),
    "a query of questions": (get(first=b"GET /a?b=c?d HTTP/1.1"), b"GET /a?b=c?d x <>"),
    "what browsers do not escape": (
        get(first=b"GET /a[|]^?q={|}`'\\ HTTP/1.1"),
        b"GET /a[|]^?q={|}`'\\ x <>",
    ),
    "escapes and dots": (
        get(first=b"GET /%7e%2F/../a%zz?%2b+%41 HTTP/1.1"),
        b"GET /%7e%2F/../a%zz?%2b+%41 x <>",
    ),
    "two slashes": (get(first=b"GET //a//b HTTP/1.1"), b"GET //a//b x <>"),
    "a whole URL": (get(first=b"GET http://y:8/a?b HTTP/1.1"), b"GET /a?b y:8 <>"),
    "a whole URL without a path": (get(first=b"GET HTTP://y?b HTTP/1.1"), b"GET /?b y <>"),
    "an IPv6 host": (get(host=b"Host: [fe80::1]:80"), b"GET / [fe80::1]:80 <>"),
    "an IPv4 host": (get(host=b"Host: 10.0.0.1:8000"), b"GET / 10.0.0.1:8000 <>"),
    "a body": (post(b"Content-Length: 3", body=b"abc"), b"POST / x <abc>"),
    "a body with GET": (get(b"Content-Length: 3") + b"abc", b"GET / x <abc>"),
    "a length with zeros and blanks": (
        post(b"content-LENGTH:  003\t", body=b"abc"),
        b"POST / x <abc>",
    ),
    "a length of nothing": (post(b"Content-Length: 0"), b"POST / x <>"),
    "a body that looks like a request": (
        post(b"Content-Length: %d" % len(get()), body=get()),
        b"POST / x <" + get() + b">",
    ),
    "an empty line behind a body": (
        post(b"Content-Length: 3", body=b"abc\r\n"),
        b"POST / x <abc>",
    ),
    "a body that was announced and came at once": (
        post(b"Expect: 100-continue", b"Content-Length: 3", body=b"abc"),
        b"POST / x <abc>",
    ),
    "chunks": (chunked(b"3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n"), b"POST / x <abcde>"),
    "no chunks": (chunked(b"0\r\n\r\n"), b"POST / x <>"),
    "a coding in capitals": (chunked(b"1\r\na\r\n0\r\n\r\n", b"CHUNKED "), b"POST / x <a>"),
    "sizes in capitals and with zeros": (
        chunked(b"00A\r\n0123456789\r\n000\r\n\r\n"),
        b"POST / x <0123456789>",
    ),
    "chunks that look like chunks": (
        chunked(b"5\r\n0\r\n\r\n\r\n0\r\n\r\n"),
        b"POST / x <0\r\n\r\n>",
    ),
    "extensions of chunks": (
        chunked(b'1;a;b=c;d="e \\" ;f"\r\na\r\n0;last\r\n\r\n'),
        b"POST / x <a>",
    ),
    "headers behind chunks": (
        chunked(b"1\r\na\r\n0\r\nDigest: x\r\nX-Length: 9\r\n\r\n"),
        b"POST / x <a>",
    ),
}
REFUSED = {
    "no HTTP": b"hello\r\n\r\n",
    "the greeting of TLS": b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
    "HTTP/0.9 by name": get(first=b"GET / HTTP/0.9"),
    "HTTP/2.0": get(first=b"GET / HTTP/2.0"),
    "HTTP/2 by prior knowledge": b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    "a version to come": get(first=b"GET / HTTP/1.2"),
    "a version without a point": get(first=b"GET / HTTP/11"),
    "a version of three digits": get(first=b"GET / HTTP/1.10"),
    "a small http": get(first=b"GET / http/1.1"),
    "ICE": get(first=b"GET / ICE/1.0"),
    "RTSP": get(first=b"GET / RTSP/1.0"),
    "words behind the version": get(first=b"GET / HTTP/1.1 x"),
    "a blank behind the version": get(first=b"GET / HTTP/1.1 "),
    "a tab before the target": get(first=b"GET\t/ HTTP/1.1"),
    "a blank before the method": get(first=b" GET / HTTP/1.1"),
    "no target": get(first=b"GET HTTP/1.1"),
    "a blank in the target": get(first=b"GET /a b HTTP/1.1"),
    "a target beyond ASCII": get(first="GET /ä HTTP/1.1".encode()),
    "a control character in the target": get(first=b"GET /\x7f HTTP/1.1"),
    "a target that is no path": get(first=b"GET a HTTP/1.1"),
    "a fragment": get(first=b"GET /a#b HTTP/1.1"),
    "an asterisk to get": get(first=b"GET * HTTP/1.1"),
    "a URL of another kind": get(first=b"GET ftp://x/ HTTP/1.1"),
    "a URL with a password": get(first=b"GET http://a:b@x/ HTTP/1.1"),
    "a URL without a host": get(first=b"GET http:///a HTTP/1.1"),
    "a URL with nothing but credentials": get(first=b"GET http://[::1]:80@/ HTTP/1.1"),
    "a tunnel": get(first=b"CONNECT x:80 HTTP/1.1"),
    "a tunnel to nowhere": get(first=b"CONNECT \nx:80 HTTP/1.1"),
    "a tunnel to invalid Punycode": get(first=b"CONNECT xn--a:80 HTTP/1.1"),
    "an unknown method": get(first=b"FETCH / HTTP/1.1"),
    "a small method": get(first=b"get / HTTP/1.1"),
    "a method that is no word": get(first=b"G(T / HTTP/1.1"),
    "no host": b"GET / HTTP/1.1\r\nAccept: */*\r\n\r\n",
    "no headers": b"GET / HTTP/1.1\r\n\r\n",
    "two hosts": get(b"Host: y"),
    "one host twice": get(b"host: x"),
    "two hosts with HTTP/1.0": get(b"Host: y", first=b"GET / HTTP/1.0"),
    "two hosts in one line": get(host=b"Host: x, y"),
    "a host that is empty": get(host=b"Host:"),
    "a host with a path": get(host=b"Host: a/b"),
    "a host of two words": get(host=b"Host: a b/c"),
    "a host with a user": get(host=b"Host: a@b"),
    "a host with a strange port": get(host=b"Host: x:80a"),
    "a host with two ports": get(host=b"Host: x:80:80"),
    "a host with half a bracket": get(host=b"Host: [::1"),
    "an IPv6 host without brackets": get(host=b"Host: ::1"),
    "a host beyond ASCII": get(host="Host: ä".encode()),
    "a host with half an escape": get(host=b"Host: a%4"),
    "a blank before the colon": get(b"Accept : x"),
    "a tab before the colon": get(b"Accept\t: x"),
    "no colon": get(b"Accept"),
    "no name": get(b": x"),
    "a name with an at sign": get(b"Acc@pt: x"),
    "a name beyond ASCII": get("Zurück: x".encode()),
    "a value on two lines": get(b"Accept: x,", b" y"),
    "a blank before the first name": get(host=b" Host: x"),
    "a line that ends with LF": get(b"Accept: x\nFoo: y"),
    "a head that ends with LF": b"GET / HTTP/1.1\nHost: x\n\n",
    "a CR in a value": get(b"Accept: x\rFoo: y"),
    "two CR at the end of a line": get(b"Accept: x\r"),
    "a NUL in a value": get(b"Accept: x\0"),
    "a form feed in a value": get(b"Accept: \f"),
    "a length below nothing": post(b"Content-Length: -1"),
    "a length with a plus": post(b"Content-Length: +3", body=b"abc"),
    "a length in hexadecimal": post(b"Content-Length: 0x3", body=b"abc"),
    "a length of two words": post(b"Content-Length: 4 2"),
    "an empty length": post(b"Content-Length:"),
    "two lengths": post(b"Content-Length: 3", b"Content-Length: 4", body=b"abc"),
    "one length twice": post(b"Content-Length: 3", b"Content-Length: 3", body=b"abc"),
    "a list of lengths": post(b"Content-Length: 3, 3", body=b"abc"),
    "a length without end": post(b"Content-Length: " + b"9" * 5000),
    "a length and chunks": (
        post(b"Content-Length: 5", b"Transfer-Encoding: chunked", body=b"0\r\n\r\n")
    ),
    "chunks with HTTP/1.0": (
        get(b"Transfer-Encoding: chunked", first=b"POST / HTTP/1.0") + b"0\r\n\r\n"
    ),
    "packed chunks": chunked(b"0\r\n\r\n", b"gzip, chunked"),
    "chunks that are packed": chunked(b"0\r\n\r\n", b"chunked, gzip"),
    "chunks of chunks": chunked(b"0\r\n\r\n", b"chunked, chunked"),
    "a comma before the coding": chunked(b"0\r\n\r\n", b",chunked"),
    "an unknown coding": chunked(b"0\r\n\r\n", b"xchunked"),
    "no coding": chunked(b"0\r\n\r\n", b"identity"),
    "an empty coding": chunked(b"0\r\n\r\n", b""),
    "codings in two lines": (
        post(b"Transfer-Encoding: gzip", b"Transfer-Encoding: chunked", body=b"0\r\n\r\n")
    ),
    "the coding in quotes": chunked(b"0\r\n\r\n", b'"chunked"'),
    "a vertical tab before the coding": chunked(b"0\r\n\r\n", b"\x0bchunked"),
    "a chunk without a size": chunked(b"\r\nabc\r\n0\r\n\r\n"),
    "a size that is no number": chunked(b"xyz"),
    "a size below nothing": chunked(b"-1\r\n"),
    "a size with 0x": chunked(b"0x3\r\nabc\r\n0\r\n\r\n"),
    "a size with an underscore": chunked(b"1_0\r\n"),
    "a blank behind a size": chunked(b"3 \r\nabc\r\n0\r\n\r\n"),
    "a size that ends with LF": chunked(b"3\nabc\r\n0\r\n\r\n"),
    "an extension without a semicolon": chunked(b"3 abc\r\nabc\r\n0\r\n\r\n"),
    "an extension without a name": chunked(b"3;\r\nabc\r\n0\r\n\r\n"),
    "an extension with an open quote": chunked(b'3;a="b\r\nabc\r\n0\r\n\r\n'),
    "an extension with a LF": chunked(b"3;a\nb\r\nabc\r\n0\r\n\r\n"),
    "a chunk that is too long": chunked(b"3\r\nabcd\r\n0\r\n\r\n"),
    "a chunk that is too short": chunked(b"3\r\nab\r\n0\r\n\r\n"),
    "a chunk that ends with LF": chunked(b"3\r\nabc\n0\r\n\r\n"),
    "a request behind the last chunk": chunked(b"0\r\n" + get()),
    "a length behind the last chunk": chunked(b"0\r\nContent-Length: 9\r\n\r\n"),
    "a line behind the last chunk that is no header": chunked(b"0\r\nabc\r\n\r\n"),
}


def statuses(answers: bytes) -> list[bytes]:
    return re.findall(rb"HTTP/\d\.\d (\d{3}) [A-Z][^\r]*\r\n", answers)
