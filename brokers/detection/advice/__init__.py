"""The recommendations that detectors attach to their findings."""
