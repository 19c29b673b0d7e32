"""A DNS server on loopback that has DNSLink records."""

from __future__ import annotations

import contextlib
import socketserver
import threading
from collections.abc import Iterator, Mapping

import dns.message
import dns.rcode
import dns.rrset


@contextlib.contextmanager
def name_server(links: Mapping[str, str]) -> Iterator[str]:
    """Serve content paths by domain, which may change meanwhile; yield ADDRESS:PORT."""

    class Handler(socketserver.DatagramRequestHandler):
        def handle(self) -> None:
            query = dns.message.from_wire(self.rfile.read())
            response, name = dns.message.make_response(query), query.question[0].name
            path = {f"_dnslink.{domain}.": path for domain, path in links.items()}.get(str(name))
            if path is None:
                response.set_rcode(dns.rcode.NXDOMAIN)
            else:
                strings = '"another record"', f'"dnslink=" "{path}"'
                response.answer.append(dns.rrset.from_text(name, 600, "IN", "TXT", *strings))
            self.wfile.write(response.to_wire())

    with socketserver.UDPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()
