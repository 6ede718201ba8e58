"""Decides that something is a problem. Each module in `detectors` reports one kind of fault as findings."""
