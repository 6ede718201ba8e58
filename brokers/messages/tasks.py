"""The periodic cleanup of scans."""

from brokers.messages.index.upkeep import verify_scans
from brokers.messages.jobs.peek import job as scans


def tidy_scans() -> None:
    """Delete expired scans, and keep the others current."""
    scans.delete_old_scans()
    verify_scans()
