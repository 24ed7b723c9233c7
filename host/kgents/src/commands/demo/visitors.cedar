// Written by `kgents demo`: everyone with an identity may talk to b-gent and
// read balances. What b-gent is asked for is judged as well, so nobody but the
// operator moves tokens.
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
