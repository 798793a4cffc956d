"""Writes the suite's container images as one archive for `docker load`.

    images.py LAYERS REGISTRY ARCHIVE

LAYERS holds a NAME.tar for each layer that IMAGES names.
"""

import hashlib
import io
import json
import subprocess
import sys
import tarfile
from collections.abc import Mapping, Sequence
from pathlib import Path

AGNHOST = ["busybox", "tools", "agnhost"]
# As the first process, busybox's httpd would ignore SIGTERM.
WEB_SERVER = {"Cmd": ["sh", "-c", "trap exit TERM; httpd -f -h /usr/local/apache2/htdocs & wait"]}

# The layers and the configuration of each image.
IMAGES: dict[str, tuple[list[str], Mapping[str, Sequence[str]]]] = {
    "agnhost:2.21": (AGNHOST, {"Entrypoint": ["/agnhost"], "Cmd": ["pause"]}),
    "busybox:1.29": (["busybox"], {"Cmd": ["sh"]}),
    "debian-iptables:buster-v1.3.0": (["busybox"], {"Cmd": ["sh"]}),
    "etcd:3.4.13-0": (["busybox", "tools"], {"Cmd": ["etcd"]}),
    "httpd:2.4.38-alpine": (["busybox", "web"], WEB_SERVER),
    "httpd:2.4.39-alpine": (["busybox", "web"], WEB_SERVER),
    "jessie-dnsutils:1.0": (["busybox", "tools"], {"Cmd": ["sh"]}),
    "nautilus:1.0": ([*AGNHOST, "nautilus"], {"Entrypoint": ["/agnhost"], "Cmd": ["test-webserver"]}),
    "nginx:1.14-alpine": (["busybox", "web"], WEB_SERVER),
    "nonewprivs:1.0": (["busybox", "nonewprivs"], {"Cmd": ["nnp"]}),
    "nonroot:1.0": (["busybox"], {"Cmd": ["sh"], "User": "1234"}),
    "pause:3.2": (["pause"], {"Entrypoint": ["/pause"]}),
    # The source is of a later version than the test names, and expects its address in a variable.
    "regression-issue-74839-amd64:1.0": (
        ["busybox", "regression"],
        {"Entrypoint": ["sh", "-c", "POD_IP=$(hostname -i) exec /regression-issue-74839"]},
    ),
    "sample-apiserver:1.17": (
        ["busybox", "sample-apiserver"],
        {"Entrypoint": ["/sample-apiserver", "--feature-gates=APIPriorityAndFairness=false"]},
    ),
}


def add_json(archive: tarfile.TarFile, name: str, value: object) -> None:
    data = json.dumps(value).encode()
    entry = tarfile.TarInfo(name)
    entry.size = len(data)
    archive.addfile(entry, io.BytesIO(data))


def write(layers: Path, registry: str, archive: tarfile.TarFile) -> None:
    architecture = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
    digests = {}
    for layer in layers.glob("*.tar"):
        archive.add(layer, layer.name)
        digests[layer.stem] = "sha256:" + hashlib.sha256(layer.read_bytes()).hexdigest()
    manifest = []
    for number, (name, (parts, settings)) in enumerate(IMAGES.items()):
        # The label gives images with the same content different IDs.
        config = {"Env": ["PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"], "Labels": {"name": name}}
        image = {
            "architecture": architecture,
            "os": "linux",
            "config": {**config, **settings},
            "rootfs": {"type": "layers", "diff_ids": [digests[part] for part in parts]},
        }
        add_json(archive, f"{number}.json", image)
        manifest.append(
            {
                "Config": f"{number}.json",
                "RepoTags": [f"{registry}/{name}"],
                "Layers": [f"{part}.tar" for part in parts],
            }
        )
    add_json(archive, "manifest.json", manifest)


if __name__ == "__main__":
    with tarfile.open(sys.argv[3], "w") as output:
        write(Path(sys.argv[1]), sys.argv[2], output)
