"""The periodic cleanup of scans."""

from brokers.messages.scans import job as scans
from brokers.messages.scans.archive import verify_archive_scans


def tidy_scans() -> None:
    """Delete expired scans, and keep the scans of archived messages current."""
    scans.delete_old_scans()
    verify_archive_scans()
