"""Runs the detectors, joins their findings with alerts into problems, and notifies about them."""
