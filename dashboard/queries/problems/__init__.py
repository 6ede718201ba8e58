"""Health problems and alerts as one list, for Overview, Problems, the sidebar and object pages."""
