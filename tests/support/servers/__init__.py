"""Databases, proxies and other servers on loopback."""
