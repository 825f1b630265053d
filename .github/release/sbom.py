"""Writes a software bill of materials in CycloneDX format next to each binary and image that `make` has built.

usage: sbom.py DIRECTORY VERSION

Run it on the machine that ran `make`, because it reads the versions of Rust and of Debian's packages there. Scanners cannot find
the components in the files themselves: the binaries are static and stripped, and the images have no package database.
"""

import hashlib
import json
import re
import subprocess
import sys
import uuid
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

REPOSITORY = Path(__file__).resolve().parents[2]
# Rust target and Debian package with the C library. They must match `settings` in `make`.
ARCHITECTURES = {
    "amd64": ("x86_64-unknown-linux-gnu", "libc6-dev"),
    "arm64": ("aarch64-unknown-linux-gnu", "libc6-dev-arm64-cross"),
    "armv7": ("armv7-unknown-linux-gnueabihf", "libc6-dev-armhf-cross"),
}
# Depth, name, version, directory of a crate in this repository, and licence.
CRATE = re.compile(r"(\d+)(\S+) v(\S+)( \(.*\))?\|(.*?)(?: \(\*\))?")


def run(*command: str) -> str:
    return subprocess.run(command, cwd=REPOSITORY, stdout=subprocess.PIPE, text=True, check=True).stdout


@dataclass
class Bill:
    """Components and their direct dependencies, both by the component's reference."""

    components: dict[str, dict[str, Any]] = field(default_factory=dict)
    dependencies: dict[str, set[str]] = field(default_factory=dict)

    def add(self, parent: str, name: str, version: str, purl: str, **details: Any) -> str:
        """Adds a component as a dependency of `parent`, and returns its reference."""
        self.components[purl] = {"bom-ref": purl, "type": "library", "name": name, "version": version, "purl": purl, **details}
        self.dependencies.setdefault(parent, set()).add(purl)
        return purl

    def add_crates(self, parent: str, package: str, target: str) -> None:
        """Adds the crates that are linked into a package, without those that only tests, build scripts and macros use."""
        options = ["--locked", "--edges", "normal,no-proc-macro", "--prefix", "depth", "--format", "{p}|{l}", "--color", "never"]
        ancestors = [parent]
        for line in run("cargo", "tree", "--package", package, "--target", target, *options).splitlines():
            crate = CRATE.fullmatch(line)
            if not crate:
                sys.exit(f"unexpected line from cargo tree: {line}")
            depth, name, version, directory, licence = crate.groups()
            # The type `cargo` would refer to a crate of the same name on crates.io.
            purl = f"pkg:{'generic' if directory else 'cargo'}/{name}@{quote(version)}"
            # Old crates write "MIT/Apache-2.0", which is no SPDX expression.
            licences = [{"expression": re.sub(r" */ *", " OR ", licence)}] if licence else []
            del ancestors[int(depth) + 1 :]
            ancestors.append(self.add(ancestors[-1], name, version, purl, licenses=licences))

    def add_plugins(self, parent: str) -> None:
        for plugin in sorted(REPOSITORY.glob("plugins/dist/*.wasm")):
            self.add_crates(parent, f"dunlin-{plugin.stem}", "wasm32-unknown-unknown")

    def add_debian_package(self, parent: str, name: str) -> None:
        version = run("dpkg-query", "--show", "--showformat=${Version}", name)
        self.add(parent, name, version, f"pkg:deb/debian/{name}@{quote(version)}")

    def write(self, file: Path, kind: str, version: str) -> None:
        """Writes the bill for a file, whose name is the reference of the topmost component."""
        digest = hashlib.sha256(file.read_bytes()).hexdigest()
        subject = {"bom-ref": file.name, "type": kind, "name": file.name, "version": version}
        document = {
            "bomFormat": "CycloneDX",
            "specVersion": "1.6",
            # Derived from the file, so that builds of the same commit are reproducible.
            "serialNumber": uuid.uuid5(uuid.NAMESPACE_URL, f"sha256:{digest}").urn,
            "version": 1,
            "metadata": {"component": subject | {"hashes": [{"alg": "SHA-256", "content": digest}]}},
            "components": [self.components[reference] for reference in sorted(self.components)],
            "dependencies": [
                {"ref": reference, "dependsOn": sorted(self.dependencies.get(reference, []))}
                for reference in [file.name, *sorted(self.components)]
            ],
        }
        file.with_name(f"{file.name.removesuffix('.tar')}.cdx.json").write_text(json.dumps(document, indent=2) + "\n")


def bill_of_binary(parent: str, architecture: str) -> Bill:
    target, c_library = ARCHITECTURES[architecture]
    bill = Bill()
    bill.add_crates(parent, "dunlin", target)
    bill.add_plugins(parent)
    rust = run("rustc", "--version").split()[1]
    bill.add(parent, "rust-std", rust, f"pkg:generic/rust-std@{rust}")
    bill.add_debian_package(parent, c_library)
    return bill


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    directory, version = Path(sys.argv[1]), sys.argv[2]
    binaries = {architecture: directory / f"dunlin-{version}-linux-{architecture}" for architecture in ARCHITECTURES}
    binaries = {architecture: binary for architecture, binary in binaries.items() if binary.is_file()}
    if not binaries:
        sys.exit(f"no binaries of version {version} in {directory}")
    for architecture, binary in binaries.items():
        bill_of_binary(binary.name, architecture).write(binary, "application", version)
        image = directory / f"dunlin-{version}-image-{architecture}.tar"
        bill = bill_of_binary(image.name, architecture)
        bill.add_debian_package(image.name, "ca-certificates")
        bill.add_plugins(image.name)
        bill.write(image, "container", version)


if __name__ == "__main__":
    main()
