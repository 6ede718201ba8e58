"""Silences, which keep problems quiet until a time, until they get worse, or until a user ends them."""
