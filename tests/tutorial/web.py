"""Serves the current directory over HTTPS: releases, apt repositories, and a read-only registry."""

import ssl
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer


class Handler(SimpleHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def guess_type(self, path: object) -> str:
        if "/manifests/" in str(path):
            return "application/vnd.oci.image.manifest.v1+json"
        return "application/octet-stream"


context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("/root/server.crt", "/root/server.key")
server = ThreadingHTTPServer(("", 443), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()
