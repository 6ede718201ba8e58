"""Summarizes a broker's latest poll for pages and detectors. It reports no faults."""
