// Written by `kgents demo`. Every authenticated principal may call b-gent and read
// balances. Each b-gent operation is authorized separately, so only the operator can
// move tokens.
@id("visitors-b-gent")
permit (
  principal in Group::"everyone",
  action in [Action::"use"],
  resource == Agent::"b-gent"
);

@id("visitors-balance")
permit (
  principal in Group::"everyone",
  action == Action::"balance",
  resource
);
