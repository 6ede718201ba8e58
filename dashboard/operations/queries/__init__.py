"""Previews the effects of broker operations before they run."""
