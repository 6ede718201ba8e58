"""The WebSocket that updates open pages."""
