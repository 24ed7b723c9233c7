"""A FastMCP server that wants each user's login at Keycloak: tickets.py HOST:PORT KEYCLOAK_URL"""

import sys

from fastmcp import FastMCP
from fastmcp.server.auth.providers.keycloak import KeycloakAuthProvider
from fastmcp.server.dependencies import get_access_token

address, keycloak = sys.argv[1:]
auth = KeycloakAuthProvider(
    realm_url=f"{keycloak}/realms/tickets",
    base_url=f"http://{address}",
    required_scopes=["tickets"],
    audience="tickets",
)
server = FastMCP("tickets", auth=auth)


@server.tool(annotations={"readOnlyHint": True})
def whoami() -> str:
    """Names the account that is logged in to the ticket system."""
    return get_access_token().claims["email"]


host, port = address.split(":")
server.run(transport="http", host=host, port=int(port), show_banner=False)
