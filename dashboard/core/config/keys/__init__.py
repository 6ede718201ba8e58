"""Tracks what is encrypted with which key. `dashboard.core.config.secret_keys` loads the keys."""
