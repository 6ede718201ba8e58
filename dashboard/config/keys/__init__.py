"""Tracks what is encrypted with which key. `dashboard.config.secret_keys` loads the keys."""
