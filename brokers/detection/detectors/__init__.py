"""One module per detector. Each defines `DETECTOR`, and needs no other registration."""
