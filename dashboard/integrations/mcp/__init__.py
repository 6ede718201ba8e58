"""An MCP server for AI assistants, available at /mcp and through `warren mcp`."""
