"""Runs the pods of a StatefulSet as local processes, with the same files and variables as in Kubernetes.

Each pod has a separate loopback address, which replaces its host name. Ports are increased by 20,000 to avoid conflicts
with other brokers on the machine.
"""

import base64
import os
import re
import shutil
import signal
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from pathlib import Path

from chart import DUNLIN, NAMESPACE

TIMEOUT = 60


class Pods:
    """Pods of a rendered chart, with their files in a directory."""

    def __init__(self, objects, directory):
        self.directory = Path(directory)
        # A separate network for each test process.
        self.network = f"127.{os.getpid() >> 8 & 127 | 64}.{os.getpid() & 255}"
        self.running = {}
        self.roll(objects)

    def roll(self, objects):
        """Sets the objects for pods that are started from now on."""
        self.objects = objects
        [self.set] = [object for (kind, _), object in objects.items() if kind == "StatefulSet"]
        self.pod = self.set["spec"]["template"]["spec"]
        [self.container] = self.pod["containers"]
        self.name = self.set["metadata"]["name"]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.running.values():
            process.kill()
            process.wait()

    def address(self, number):
        return f"{self.network}.{number + 1}"

    def at(self, number, port):
        """Returns the local address of a port."""
        return f"{self.address(number)}:{port + 20000}"

    def local(self, text, number):
        """Replaces addresses and paths in a text with those of the local process."""
        peer = re.compile(rf"{self.name}-(\d+)\.{self.name}-peers\.{NAMESPACE}\.svc:(\d+)")
        text = peer.sub(lambda found: self.at(int(found[1]), int(found[2])), text)
        text = re.sub(r"\[::\]:(\d+)", lambda found: self.at(number, int(found[1])), text)
        for mount in self.container["volumeMounts"]:
            text = text.replace(mount["mountPath"] + "/", f"{self.home(number)}{mount['mountPath']}/")
        return text

    def home(self, number):
        return self.directory / f"{self.name}-{number}"

    def mount(self, number):
        """Writes the files from ConfigMaps and Secrets. Replaces them atomically, like the kubelet does."""
        for volume in self.pod["volumes"]:
            files = self.files(volume)
            if files is None:
                continue  # The test provides these files.
            [path] = [it["mountPath"] for it in self.container["volumeMounts"] if it["name"] == volume["name"]]
            directory = Path(f"{self.home(number)}{path}")
            new = directory / f"..{time.monotonic_ns()}"
            new.mkdir(parents=True)
            for name, text in files.items():
                (new / name).write_text(self.local(text, number))
                if not (directory / name).is_symlink():
                    (directory / name).symlink_to(f"..data/{name}")
            (directory / "..new").symlink_to(new.name)
            (directory / "..new").rename(directory / "..data")

    def files(self, volume):
        """Returns the files of a volume by name, or None if its Secret is missing."""
        if "configMap" in volume:
            return self.objects["ConfigMap", volume["configMap"]["name"]]["data"]
        if "secret" in volume:
            return self.selected(volume["secret"], volume["secret"]["secretName"])
        files = {}
        for source in volume["projected"]["sources"]:
            found = self.selected(source["secret"], source["secret"]["name"])
            assert found is not None or source["secret"]["optional"], source
            files |= found or {}
        return files

    def selected(self, source, name):
        if ("Secret", name) not in self.objects:
            return None
        files = self.secret(name)
        return {item["path"]: files[item["key"]] for item in source["items"]} if "items" in source else files

    def secret(self, name):
        """Returns the decoded contents of a Secret."""
        secret = self.objects["Secret", name]
        decoded = {key: base64.b64decode(value).decode() for key, value in secret.get("data", {}).items()}
        return decoded | secret.get("stringData", {})

    def environment(self, number):
        """Returns the environment variables of the container."""
        variables = {"PATH": os.environ["PATH"]}
        fields = {"metadata.name": f"{self.name}-{number}"}
        for variable in self.container["env"]:
            source = variable.get("valueFrom", {})
            if "secretKeyRef" in source:
                value = self.secret(source["secretKeyRef"]["name"])[source["secretKeyRef"]["key"]]
            elif "fieldRef" in source:
                value = fields.get(source["fieldRef"]["fieldPath"], "")
            else:
                value = re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], variable["value"])
            variables[variable["name"]] = self.local(value, number)
        return variables

    def command(self, number, *arguments):
        """Runs a command of dunlin in a pod, like `kubectl exec`, and waits for its end."""
        return subprocess.run(
            [DUNLIN, *arguments], env=self.environment(number), text=True, capture_output=True, timeout=TIMEOUT
        )

    def start(self, number):
        """Starts a pod with its existing disk."""
        (self.home(number) / "data").mkdir(parents=True, exist_ok=True)
        self.mount(number)
        arguments = [self.local(argument, number) for argument in self.container["args"]]
        log = open(self.home(number) / "log", "a")
        self.running[number] = subprocess.Popen(
            [DUNLIN, *arguments], env=self.environment(number), stdout=log, stderr=log, cwd=self.home(number)
        )

    def stop(self, number):
        """Stops a pod like Kubernetes does, within its grace period. Returns the duration in seconds."""
        begin = time.monotonic()
        hook = self.container["lifecycle"]["preStop"]
        if "sleep" in hook:
            time.sleep(hook["sleep"]["seconds"])
        else:
            done = self.command(number, *hook["exec"]["command"][1:])
            assert done.returncode == 0, f"preStop: {done.stdout}{done.stderr}"
        process = self.running.pop(number)
        process.send_signal(signal.SIGTERM)
        left = self.pod["terminationGracePeriodSeconds"] - (time.monotonic() - begin)
        assert process.wait(timeout=left) == 0, self.log(number)
        return time.monotonic() - begin

    def wipe(self, number):
        """Deletes the disk of a pod."""
        shutil.rmtree(self.home(number) / "data")

    def log(self, number):
        return (self.home(number) / "log").read_text()

    def probe(self, number, kind="readinessProbe"):
        """Sends the request of a probe. Returns the status and body of the response."""
        request = self.container[kind]["httpGet"]
        return self.get(number, request["path"], scheme=request.get("scheme", "HTTP").lower())

    def get(self, number, path, token=None, scheme="http"):
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        request = urllib.request.Request(f"{scheme}://{self.at(number, 9883)}{path}", headers=headers)
        # The kubelet doesn't verify certificates.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        try:
            with urllib.request.urlopen(request, timeout=5, context=context) as answer:
                return answer.status, answer.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()
        except OSError as error:
            return 0, str(error)

    def await_ready(self, *numbers):
        """Waits until the pods are ready."""
        for number in numbers:
            self.until(lambda: self.probe(number)[0] == 200, lambda: f"{number}: {self.probe(number)}\n{self.log(number)}")

    def until(self, done, why):
        end = time.monotonic() + TIMEOUT
        while not done():
            assert time.monotonic() < end, why()
            time.sleep(0.1)
