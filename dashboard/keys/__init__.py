"""Tracks what is encrypted with which key, and rotates the keys. `dashboard.secret_keys` loads them."""
