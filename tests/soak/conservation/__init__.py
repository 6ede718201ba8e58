"""The conservation test: generated topologies and replay histories, with every message counted outside Warren."""
