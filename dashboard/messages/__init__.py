"""Dead letters and other messages: peek, scan, search, archive, replay, publish, masking and decoding."""
