"""The searchable index of stored messages, with their failure groups."""
