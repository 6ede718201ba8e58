"""Teams and queue ownership."""
