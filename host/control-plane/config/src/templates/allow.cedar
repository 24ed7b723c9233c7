// Written by `kgents agents add --allow everyone`. Every authenticated principal may
// see {agent}, be routed to it, send it messages, and read and cancel its own tasks
// there. Delete this file to revoke that.
@id("allow-{agent}")
permit (
  principal in Group::"everyone",
  action in [Action::"use"],
  resource == Agent::"{agent}"
);

// Routing requires the `ask` action. Callers are only routed to agents that they may
// use, so this grants no other access.
@id("allow-{agent}-ask")
permit (
  principal in Group::"everyone",
  action == Action::"ask",
  resource
);
