"""Benchmarks of scans, replays, the archive and the live tap."""
