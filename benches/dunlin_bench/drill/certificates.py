"""A self-signed certificate whose dates can be chosen."""

import datetime
import pathlib

from ..brokers import Settings
from ..processes import output

# Before OpenSSL 3.4, only `openssl ca` can set the first day.
AUTHORITY = """[ca]
default_ca = drill
[drill]
database = index
serial = serial
new_certs_dir = .
unique_subject = no
default_md = sha256
policy = policy
x509_extensions = extensions
[policy]
commonName = supplied
[extensions]
subjectAltName = DNS:localhost
"""


class DatedCertificate:
    """Starts as a fresh certificate that is valid for `days`. `listener` has the keys that use it."""

    def __init__(self, directory: pathlib.Path, days: int) -> None:
        self.directory, self.days = directory / "tls", days
        self.file = self.directory / "server.pem"
        self.listener: Settings = {"tls": {"certificate": self.file, "key": self.directory / "server.key"}}
        self.directory.mkdir()
        (self.directory / "ca.conf").write_text(AUTHORITY)
        (self.directory / "index").touch()
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "server.key"]
        self.openssl("req", "-new", *key, "-subj", "/CN=localhost", "-out", "request")
        self.issue()

    def openssl(self, *arguments: str) -> None:
        output("env", f"--chdir={self.directory}", "openssl", *arguments)

    def issue(self, age_days: int = 0) -> None:
        """Replaces the file with a certificate that was issued this long ago."""
        start = datetime.datetime.now(datetime.UTC) - datetime.timedelta(age_days)
        end = start + datetime.timedelta(self.days)
        dates = ["-startdate", f"{start:%Y%m%d%H%M%SZ}", "-enddate", f"{end:%Y%m%d%H%M%SZ}"]
        files = ["-config", "ca.conf", "-keyfile", "server.key", "-in", "request", "-out", "new.pem"]
        self.openssl("ca", "-batch", "-selfsign", "-notext", "-rand_serial", *dates, *files)
        (self.directory / "new.pem").replace(self.file)
