// Written by `kgents agents add --allow everyone`: every identified principal
// may see {agent}, be routed to it, send it messages, and read and cancel its
// own tasks there. Delete this file to take that back.
@id("allow-{agent}")
permit (
  principal in Group::"everyone",
  action in [Action::"use"],
  resource == Agent::"{agent}"
);

// To be routed, one has to be allowed to ask. Nobody is led to an agent that
// they may not use, so this opens nothing else.
@id("allow-{agent}-ask")
permit (
  principal in Group::"everyone",
  action == Action::"ask",
  resource
);
