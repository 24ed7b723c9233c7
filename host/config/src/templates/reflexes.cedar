// What the reflexes may do that come with the mesh: no more than each needs. A reflex
// (a small rule that acts by itself) is nobody until a policy here names it, and what
// everybody may it may not. `kgents reflex explain NAME` tells which policy one lacks.

// Writing into the log and counting harms nobody.
@id("reflexes-report")
permit (principal is Reflex, action == Action::"report", resource);

// Three strong warnings about an agent make it scarce.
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

// A question that begins with @NAME goes to that agent, if its caller may go there.
@id("route-by-rule-leads")
permit (principal == Reflex::"route-by-rule", action == Action::"lead", resource);

// Callers without an identity share a rate.
@id("limit-callers-limits")
permit (principal == Reflex::"limit-callers", action == Action::"limit", resource is Mesh);

// An agent that failed is announced.
@id("check-health-emits")
permit (
  principal == Reflex::"check-health",
  action == Action::"emit",
  resource == Pheromone::"WARNING"
);
