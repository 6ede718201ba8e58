"""Sends a replay's batches to their target, at a limited rate and only while the target has room."""
