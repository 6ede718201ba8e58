"""Extracts a release's source from the Git history."""

from pathlib import Path

from tests.releases.catalog import ROOT
from tests.support.installs.checkouts import install_requirements
from tests.support.installs.downloads import install_once, run_installer

# The published commit, if fixes followed the one that names the recording.
_PUBLISHED = {"a53e2333": "2ceeec16", "75d8a28b": "bf3dd498"}


def extract_source(release: str) -> Path:
    """Return a cached folder with the release's source and libraries. Raises UnavailableError without the history."""
    commit = _PUBLISHED.get(release, release)

    def extract(folder: Path) -> None:
        folder.mkdir()
        archive = folder / "source.tar"
        run_installer("git", "archive", "--output", archive, commit, cwd=ROOT)
        run_installer("tar", "--extract", "--file", archive, cwd=folder)
        archive.unlink()
        install_requirements(folder)

    return install_once(f"release-{commit}", extract)
