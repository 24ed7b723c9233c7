// Written by `kgents demo`. Agents may use every model, and every agent and tool for a
// caller who may use it too.
@id("agents")
permit (principal is Agent, action in [Action::"use", Action::"infer"], resource);

// The visitor may use both agents and the model, but not `payments`.
@id("visitor-agents")
permit (principal == User::"visitor", action in [Action::"use"], resource == Agent::"planner");

@id("visitor-clerk")
permit (principal == User::"visitor", action in [Action::"use"], resource == Agent::"clerk");

@id("visitor-models")
permit (principal == User::"visitor", action == Action::"infer", resource);

@id("visitor-sees-payments")
permit (principal == User::"visitor", action == Action::"list", resource == Agent::"payments");
