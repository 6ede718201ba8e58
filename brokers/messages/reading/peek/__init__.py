"""Reads messages and requeues them."""
