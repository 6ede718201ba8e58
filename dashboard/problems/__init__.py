"""Problems: detection, the Problems pages, acknowledgments and notifications."""
