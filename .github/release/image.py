"""Packs a directory as a container image for `docker load`, `podman load` and `skopeo`, without a daemon.

usage: image.py DIRECTORY ARCHITECTURE NAME FILE
"""

import gzip
import hashlib
import io
import json
import os
import sys
import tarfile
import time

# Durations in the configuration of an image are in nanoseconds.
SECOND = 10**9

directory, architecture, name, target = sys.argv[1:]
created = int(os.environ.get("SOURCE_DATE_EPOCH", time.time()))


def add(archive, path, data):
    entry = tarfile.TarInfo(path)
    entry.size, entry.mtime = len(data), created
    archive.addfile(entry, io.BytesIO(data))


def normalize(entry):
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = ""
    entry.mtime = created
    return entry


layer = io.BytesIO()
with tarfile.open(fileobj=layer, mode="w", format=tarfile.PAX_FORMAT) as archive:
    for entry in sorted(os.listdir(directory)):
        archive.add(os.path.join(directory, entry), entry, filter=normalize)
packed = gzip.compress(layer.getvalue(), compresslevel=6, mtime=0)


def digest(data):
    return "sha256:" + hashlib.sha256(data).hexdigest()


def as_json(value):
    return json.dumps(value, separators=(",", ":")).encode()


platform = {"architecture": architecture, "os": "linux", **({"variant": "v7"} if architecture == "arm" else {})}
config = as_json(
    {
        **platform,
        "created": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(created)),
        "config": {
            "User": "65532:65532",
            "Env": ["PATH=/usr/bin", "DUNLIN_HOME=/data"],
            "Entrypoint": ["dunlin"],
            "Cmd": ["serve"],
            "Healthcheck": {
                "Test": ["CMD", "dunlin", "ready"],
                "Interval": 10 * SECOND,
                "Timeout": 5 * SECOND,
                # Allows time to load a large store. The first successful check ends this period.
                "StartPeriod": 300 * SECOND,
                "Retries": 3,
            },
            "WorkingDir": "/data",
            "Volumes": {"/data": {}},
            "ExposedPorts": {"1883/tcp": {}, "7883/udp": {}, "9883/tcp": {}},
        },
        "rootfs": {"type": "layers", "diff_ids": [digest(layer.getvalue())]},
    }
)
media = "application/vnd.oci.image"


def descriptor(kind, data):
    return {"mediaType": f"{media}.{kind}", "digest": digest(data), "size": len(data)}


manifest = as_json(
    {
        "schemaVersion": 2,
        "mediaType": f"{media}.manifest.v1+json",
        "config": descriptor("config.v1+json", config),
        "layers": [descriptor("layer.v1.tar+gzip", packed)],
    }
)
annotations = {"io.containerd.image.name": f"docker.io/library/{name}", "org.opencontainers.image.ref.name": name.split(":")[1]}
index = {"schemaVersion": 2, "manifests": [{**descriptor("manifest.v1+json", manifest), "platform": platform, "annotations": annotations}]}


def blob(data):
    return "blobs/" + digest(data).replace(":", "/")


with tarfile.open(target, "w") as archive:
    add(archive, "oci-layout", as_json({"imageLayoutVersion": "1.0.0"}))
    add(archive, "index.json", as_json(index))
    # Manifest for Docker versions before 25.
    add(archive, "manifest.json", as_json([{"Config": blob(config), "RepoTags": [name], "Layers": [blob(packed)]}]))
    for data in (config, packed, manifest):
        add(archive, blob(data), data)
