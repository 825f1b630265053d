"""Parts that benches/speed and benches/scale share: the set-up of TLS, and the file of results."""

import datetime
import json
import os
import pathlib
import platform
import subprocess

ROOT = pathlib.Path(__file__).resolve().parent.parent

# Runs a program with the defaults of OpenSSL. The system's configuration may prefer a slower key exchange than X25519,
# which would only affect Mosquitto.
WITH_OPENSSL_DEFAULTS = ["env", "OPENSSL_CONF=/dev/null"]


def create_certificate(directory: pathlib.Path) -> None:
    """Creates server.pem and server.key for 127.0.0.1, and ca.pem, which signs them. All keys are ECDSA P-256."""

    def create(name: str, *options: str) -> None:
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{name}.key"]
        command = ["openssl", "req", "-x509", *key, "-subj", f"/CN={name}", "-days", "1", "-out", f"{name}.pem"]
        subprocess.run([*command, *options], cwd=directory, check=True, capture_output=True)

    create("ca")
    extensions = ["-addext", "subjectAltName=IP:127.0.0.1,DNS:localhost", "-addext", "basicConstraints=CA:FALSE"]
    create("server", "-CA", "ca.pem", "-CAkey", "ca.key", *extensions)


def save(benchmark: str, results: object) -> None:
    """Writes results to a new file in benches/results, with the time and a description of the machine."""
    now = datetime.datetime.now(datetime.UTC)
    folder = ROOT / "benches" / "results"
    folder.mkdir(exist_ok=True)
    path = folder / f"{benchmark}-{now:%Y%m%d-%H%M%S}.json"
    document = {"at": now.isoformat(timespec="seconds"), "host": host(), "results": results}
    path.write_text(json.dumps(document, indent=1) + "\n")
    print(f"results: {path.relative_to(ROOT)}")


def host() -> dict[str, object]:
    info = pathlib.Path("/proc/cpuinfo").read_text().splitlines()
    models = [line.split(":", 1)[1].strip() for line in info if line.startswith("model name")]
    return {
        "cpu": models[0] if models else platform.machine(),
        "cpus": os.cpu_count(),
        "kernel": platform.release(),
    }
