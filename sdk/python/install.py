"""Installs the compiler and a project's dependencies in the environment that runs this script.

`dunlin plugin build` contains this script, and passes a copy of pyproject.toml in UTF-8 as its argument.
"""

import importlib.util
import subprocess
import sys
import tomllib

COMPILER = "componentize-py==0.26.0"


def read_dependencies(path: str) -> list[str]:
    with open(path, "rb") as file:
        try:
            project = tomllib.load(file).get("project")
        except tomllib.TOMLDecodeError as error:
            sys.exit(f"pyproject.toml: {error}")
    if not isinstance(project, dict):
        sys.exit("pyproject.toml: the table [project] is missing; add it, with `dependencies = []`")
    dependencies = project.get("dependencies", [])
    is_list = isinstance(dependencies, list) and all(isinstance(item, str) for item in dependencies)
    if not is_list or "dependencies" in project.get("dynamic", []):
        sys.exit('pyproject.toml: `project.dependencies` must be an array of strings, such as ["idna>=3"]')
    return list(dependencies)


def run_module(*arguments: str) -> None:
    """Runs a module, and shows only its errors."""
    status = subprocess.call([sys.executable, "-I", "-m", *arguments], stdout=subprocess.DEVNULL)
    if status != 0:
        sys.exit(status)


def main() -> None:
    dependencies = read_dependencies(sys.argv[1])
    if importlib.util.find_spec("pip") is None:
        if importlib.util.find_spec("ensurepip") is None:
            sys.exit("Python lacks the module ensurepip; on Debian and Ubuntu, run: sudo apt install python3.15-venv")
        run_module("ensurepip")
    run_module("pip", "install", "--quiet", "--disable-pip-version-check", "--", COMPILER, *dependencies)


if __name__ == "__main__":
    main()
