"""The no-harm test: the same applications and operator changes, with and without Warren."""
