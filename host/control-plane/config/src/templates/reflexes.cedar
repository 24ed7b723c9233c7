// Least-privilege policies for the built-in reflexes (event-driven rules). A reflex
// has no permissions until a policy names it, and grants to everyone do not apply to
// it. `kgents reflex explain NAME` shows which permission a reflex is missing.

// Any reflex may write logs and increment counters (`report`).
@id("reflexes-report")
permit (principal is Reflex, action == Action::"report", resource);

// Emits SCARCITY for an agent after three strong WARNING pheromones about it.
@id("sense-and-warn-senses")
permit (
  principal == Reflex::"sense-and-warn",
  action == Action::"sense",
  resource == Pheromone::"WARNING"
);
@id("sense-and-warn-emits")
permit (
  principal == Reflex::"sense-and-warn",
  action == Action::"emit",
  resource == Pheromone::"SCARCITY"
);

// Routes (`lead`) a question that starts with @NAME to that agent, if the caller may
// use it.
@id("route-by-rule-leads")
permit (principal == Reflex::"route-by-rule", action == Action::"lead", resource);

// Applies one shared rate limit to unauthenticated callers.
@id("limit-callers-limits")
permit (principal == Reflex::"limit-callers", action == Action::"limit", resource is Mesh);

// Emits a WARNING when an agent fails.
@id("check-health-emits")
permit (
  principal == Reflex::"check-health",
  action == Action::"emit",
  resource == Pheromone::"WARNING"
);
