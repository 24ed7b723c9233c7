"""An MCP server that prints each refund. Argument: its IP:PORT."""

import sys

from mcp.server import MCPServer

server = MCPServer("payments", log_level="ERROR")


@server.tool()
def refund(order: str) -> str:
    """Refunds an order."""
    print(f"refunded {order}", flush=True)
    return f"refunded {order}"


host, port = sys.argv[1].split(":")
server.run("streamable-http", host=host, port=int(port))
