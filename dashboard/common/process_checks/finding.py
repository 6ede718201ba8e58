"""The result of an installation check."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of checking `subject`. If the check found a problem, `remedy` explains how to fix it."""

    subject: str
    detail: str
    remedy: str = ""
    # A warning doesn't change the exit status of `doctor`.
    is_warning: bool = False
    # Nothing is wrong, but the result isn't OK either, such as a missing backup.
    is_notice: bool = False

    def __str__(self) -> str:
        return f"{self.detail} {self.remedy}".strip()
