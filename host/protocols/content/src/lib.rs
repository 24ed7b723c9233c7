//! Extracts the text of A2A, MCP and model calls, and applies edits to it.
