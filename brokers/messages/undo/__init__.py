"""Undo copies: the originals of the messages that a replay or a deletion removed."""
