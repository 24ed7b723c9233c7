// Who may do what, in Cedar (https://docs.cedarpolicy.com). Nothing is allowed
// unless a policy here permits it, and a `forbid` always wins. The mesh watches
// this folder: a change counts at once, and a file with a mistake leaves the
// last good policies in force.
//
// This one lets the local operator do everything. Take it away, and the
// built-in `default-deny` is what is left.
@id("operator")
permit (
  principal == User::"{operator}",
  action,
  resource
);

// More that you could write:
//
//   // Everyone with an identity may use agents labelled tier=free.
//   @id("free-for-all")
//   permit (principal in Group::"everyone", action in [Action::"use"], resource)
//   when { resource has labels && resource.labels.contains("tier=free") };
//
//   // Nobody moves more than 10,000 tokens at once.
//   @id("no-large-transfers")
//   forbid (principal, action == Action::"allocate", resource)
//   when { context.tokens > 10000 };
