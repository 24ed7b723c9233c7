// Authorization policies, in Cedar (https://docs.cedarpolicy.com). Everything is
// denied unless a policy permits it, and a `forbid` always wins. The mesh reloads this
// folder on every change. An invalid file keeps its last valid version.
//
// This policy lets the local operator do everything. Without it, the built-in
// `default-deny` applies.
@id("operator")
permit (
  principal == User::"{operator}",
  action,
  resource
);

// More examples:
//
//   // Every authenticated principal may use agents labeled tier=free.
//   @id("free-for-all")
//   permit (principal in Group::"everyone", action in [Action::"use"], resource)
//   when { resource has labels && resource.labels.contains("tier=free") };
//
//   // Forbid allocating more than 10,000 tokens at once.
//   @id("no-large-transfers")
//   forbid (principal, action == Action::"allocate", resource)
//   when { context.tokens > 10000 };
