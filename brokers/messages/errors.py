"""Why messages can't be read or moved now."""

from __future__ import annotations


class MessagesError(Exception):
    """`sentence` says what went wrong, `remedy` what to do where the sentence doesn't say it."""

    def __init__(self, sentence: str, remedy: str = "") -> None:
        super().__init__(sentence)
        self.sentence = sentence
        self.remedy = remedy


class DiskFullError(MessagesError):
    """Warren's own disk is full. `sentence` says how far the operation got."""


class ReplayError(MessagesError):
    """The replay can't go on. `sentence` says why, and what stays where."""
