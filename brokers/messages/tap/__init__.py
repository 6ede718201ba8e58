"""The live tap: receives copies of messages as they are published. See docs/design/messages.md."""

DEFAULT_DURATION_S = 900
MAX_DURATION_S = 3600
