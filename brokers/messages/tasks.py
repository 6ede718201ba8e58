"""The periodic cleanup of scans."""

from brokers.messages.index.upkeep import verify_archive_scans
from brokers.messages.jobs.peek import job as scans


def tidy_scans() -> None:
    """Delete expired scans, and keep the scans of archived messages current."""
    scans.delete_old_scans()
    verify_archive_scans()
