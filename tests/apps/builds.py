"""Installs the applications' libraries, and compiles the Java and Go applications outside the source tree."""

import hashlib
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from tests.support.installs import conda
from tests.support.installs.downloads import install_once, run_installer
from tests.support.installs.npm import install_npm_packages

ROOT = Path(__file__).parents[2]
_SYMFONY = "messenger amqp-messenger dependency-injection error-handler event-dispatcher property-access serializer"


def install_libraries(program: str) -> None:
    if program == "node":
        install_npm_packages(ROOT / "tests/apps/rascal")
    if program == "php":
        _install_packages("php-cli", "php-amqp", *(f"php-symfony-{name}" for name in _SYMFONY.split()))
    if program == "ruby":
        _install_packages("ruby", "ruby-bunny")


def install_python(requirements: Path) -> str:
    """Return a Python with the packages of `requirements-NAME.txt`. Raises UnavailableError."""
    digest = hashlib.sha256(requirements.read_bytes() + sys.version.encode()).hexdigest()[:12]

    def install(folder: Path) -> None:
        run_installer(sys.executable, "-m", "venv", folder)
        run_installer(str(folder / "bin/python"), "-m", "pip", "install", "-r", requirements)

    name = requirements.stem.removeprefix("requirements-")
    return str(install_once(f"{name}-{digest}", install) / "bin/python")


def prepare_program(program: str) -> list[str]:
    """Return the command that runs an interpreter or a compiled application. Raises UnavailableError."""
    if program in {"spring", "amqp10_java"}:
        jar = _build_once(program, _run_maven) / "target/shop.jar"
        # The application starts sooner without the optimizing compiler.
        return ["java", "-XX:TieredStopAtLevel=1", "-jar", str(jar)]
    if program == "watermill":
        return [str(_build_once(program, _run_go) / "shop")]
    install_libraries(program)
    return [program]


def _build_once(name: str, build: Callable[[Path], None]) -> Path:
    """Return a cached copy of an application's folder in which `build` has run. A changed source gets a new copy."""
    source = ROOT / "tests/apps" / name
    files = sorted(path for path in source.rglob("*") if path.is_file())
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in files)).hexdigest()
    return install_once(f"apps/{name}-{digest[:12]}", lambda folder: build(shutil.copytree(source, folder)))


def _run_maven(folder: Path) -> None:
    run_installer("mvn", "--batch-mode", "--quiet", "package", cwd=folder)


def _run_go(folder: Path) -> None:
    # Debian 12's Go is too old for Watermill.
    go = shutil.which("go") or conda.install("go", "go-nocgo") / "bin/go"
    subprocess.run([go, "build", "-buildvcs=false", "-o", "shop"], cwd=folder, check=True)


def _install_packages(*names: str) -> None:
    # Stages run side by side, but only one process at a time can install packages.
    subprocess.run(["flock", ".ci", "bash", ".ci/install-packages", *names], cwd=ROOT, check=True)
