"""Tracks what is encrypted with which key, and rotates the keys. `dashboard.config.secret_keys` loads them."""
