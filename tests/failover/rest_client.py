"""Writes and watches over the connection pool of Kubernetes' Python client, without any timeout.

It leaves out the generated API classes, whose import takes seconds of CPU time.
"""

import argparse
import json
import socket
from typing import Any

import workload
from kubernetes import client, config

# As in docs/reference/failover.md.
KEEPALIVE = [
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
    (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 2),
    (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1),
    (socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 2),
]

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--server", help="by default, the kubernetes Service")
parser.add_argument("--write", default="written", help="the ConfigMap to change")
parser.add_argument("--keepalive", action="store_true")
options = parser.parse_args()

settings = client.Configuration()
if options.server:
    config.load_kube_config(client_configuration=settings)
    settings.host = options.server
else:
    config.load_incluster_config(client_configuration=settings)
if options.keepalive:
    settings.socket_options = KEEPALIVE
pool = client.ApiClient(settings).rest_client.pool_manager
headers = {auth["key"]: auth["value"] for auth in settings.auth_settings().values()}
headers["Content-Type"] = "application/merge-patch+json"


def request(method: str, path: str, **arguments: Any) -> Any:
    url = f"{settings.host}/api/v1/namespaces/default/configmaps{path}"
    response = pool.request(method, url, headers=headers, **arguments)
    if response.status != 200:
        raise RuntimeError(response.data)
    return response


def write() -> None:
    written = request("PATCH", f"/{options.write}", body=workload.patch()).json()
    workload.report(f"write {written['metadata']['resourceVersion']}")


def watch() -> None:
    for line in request("GET", "?watch=true&fieldSelector=metadata.name%3Dwatched", preload_content=False):
        workload.report(f"watch {json.loads(line)['object']['metadata']['resourceVersion']}")
    workload.report("the watch ended")


workload.run(write, watch)
