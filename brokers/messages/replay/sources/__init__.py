"""Reads a replay's messages in passes, from a queue, the archive or the undo copies."""
