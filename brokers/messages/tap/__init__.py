"""The live tap: receives copies of messages as they are published. See docs/design/messages.md."""
