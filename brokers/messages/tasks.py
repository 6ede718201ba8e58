"""The periodic cleanup of scans and refused publishes."""

from brokers.messages.index.upkeep import verify_scans
from brokers.messages.jobs.peek import job as scans
from brokers.messages.sending.publishing.refusal_log import delete_old_refusals


def tidy_scans() -> None:
    """Delete expired scans and refusals, and keep the other scans current."""
    delete_old_refusals()
    scans.delete_old_scans()
    verify_scans()
