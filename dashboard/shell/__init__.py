"""What surrounds every page: the scope in the top bar, the menu, and the tabs of a section."""
