"""Exceptions for operations that read or move messages."""


class MessagesError(Exception):
    """A message operation failed. `detail` is the error message, and `remedy` is an optional fix."""

    def __init__(self, detail: str, remedy: str = "") -> None:
        super().__init__(detail)
        self.detail = detail
        self.remedy = remedy


class ReplayError(MessagesError):
    """The replay can't continue. The error message says why, and where the messages are now."""


class ReplayPausedError(ReplayError):
    """The replay can continue after a user has removed the cause, so its job pauses."""


class ArchiveFullError(MessagesError):
    """The archive has reached its size limit, or the disk is almost full. The remaining messages stay in RabbitMQ."""


class MaskedExportError(MessagesError):
    """An export would mask a value, and its caller didn't ask for that. Scripts export a queue before they purge it."""

    def __init__(self, note: str = "") -> None:
        super().__init__(
            f"The export failed, because a message has masked values that the file would lack. {note}".strip()
        )


class InexactExportError(MessagesError):
    """Publishing the file wouldn't give a handler the same message. Scripts export a queue before they purge it."""

    def __init__(self, obstacle: str) -> None:
        super().__init__(f"The export failed, because the file could lack some of a message’s fields. {obstacle}")


class ContentUnavailableError(MessagesError):
    """The content of a stored message can't be loaded."""


class ArchiveUnreadableError(ContentUnavailableError):
    """Stored messages can't be decrypted. They are kept."""


class SegmentDamagedError(ArchiveUnreadableError):
    """A segment doesn't decrypt although its key is available."""

    def __init__(self, detail: str, segment_id: int) -> None:
        super().__init__(detail)
        self.segment_id = segment_id


class MessageGoneError(ContentUnavailableError):
    """The message left the archive while it was being loaded."""


class TapError(Exception):
    """A live tap can't start or continue. `detail` is shown to the user."""

    def __init__(self, detail: str) -> None:
        super().__init__(detail)
        self.detail = detail
