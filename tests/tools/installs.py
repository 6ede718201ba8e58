"""Installs the pinned versions of the tools into the download cache. Each function can raise UnavailableError."""

import shutil
from pathlib import Path

from tests.support.installs import conda
from tests.support.installs.downloads import install_once, run_installer

RABBITMQADMIN = "2.35.0"
HTTP_CLIENT = "5.7.0"
PERF_TEST = "2.22.1"
KEYCLOAK = "26.7.3"
# Short runs use less CPU time without the optimizing compiler.
QUICK_JVM = "-XX:TieredStopAtLevel=1"

_DEPENDENCY_PLUGIN = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0"
_POM = """
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>warren</groupId>
  <artifactId>tool</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>com.rabbitmq</groupId>
      <artifactId>{artifact}</artifactId>
      <version>{version}</version>
    </dependency>
  </dependencies>
</project>
"""


def install_rabbitmqadmin() -> Path:
    """Return the path of rabbitmqadmin v2."""

    def build(folder: Path) -> None:
        crate = f"rabbitmqadmin@{RABBITMQADMIN}"
        unoptimized = ("--debug", "--config", "profile.dev.debug=false")
        run_installer(*_find_cargo(), "install", crate, "--locked", *unoptimized, "--root", folder, seconds=1200)

    return install_once(f"tools/rabbitmqadmin-{RABBITMQADMIN}", build) / "bin/rabbitmqadmin"


def install_java_library(artifact: str, version: str) -> list[str]:
    """Return a `java` command with a library of the group com.rabbitmq on its class path."""

    def download(folder: Path) -> None:
        folder.mkdir()
        (folder / "pom.xml").write_text(_POM.format(artifact=artifact, version=version))
        _run_maven(folder, "copy-dependencies")

    folder = install_once(f"tools/{artifact}-{version}", download)
    return ["java", QUICK_JVM, "--class-path", f"{folder}/*"]


def install_keycloak() -> Path:
    """Return the path of Keycloak's `kc.sh`, built for `start --optimized` with a database in memory."""
    script = f"keycloak-{KEYCLOAK}/bin/kc.sh"

    def build(folder: Path) -> None:
        folder.mkdir()
        _run_maven(folder, "unpack", f"-Dartifact=org.keycloak:keycloak-quarkus-dist:{KEYCLOAK}:tar.gz")
        run_installer(str(folder / script), "build", "--db=dev-mem")

    return install_once(f"tools/keycloak-{KEYCLOAK}", build) / script


def _find_cargo() -> list[str]:
    if shutil.which("cargo"):
        return ["cargo"]
    # Debian 12's Rust is too old for rabbitmqadmin.
    return ["micromamba", "run", "--prefix", str(conda.install("rust", "rust")), "cargo"]


def _run_maven(folder: Path, goal: str, *options: str) -> None:
    output = f"-DoutputDirectory={folder}"
    run_installer("mvn", "--batch-mode", "--quiet", f"{_DEPENDENCY_PLUGIN}:{goal}", output, *options, cwd=folder)
