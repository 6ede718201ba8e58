"""Converts Prometheus alert rules to Warren rules. `convert.py` is the entry point."""
