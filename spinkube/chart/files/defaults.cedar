// Users whom RBAC makes administrators of the mesh, such as cluster administrators.
@id("admins")
permit (principal in Group::"kgents-admins", action, resource);

// Commands that are run inside the nucleus's pod.
@id("operator")
permit (principal == User::"kgents", action, resource);

// A question is only ever routed to an agent that its caller may use.
@id("everyone-asks")
permit (principal in Group::"everyone", action == Action::"ask", resource);
