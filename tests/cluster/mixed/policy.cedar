@id("mixed-traffic")
permit (principal, action in [Action::"use", Action::"infer"], resource);

@id("held-tools") @approval("a refund needs a person")
permit (principal, action == Action::"invoke", resource)
when { context has tool && context.tool == "refund" };

@id("held-messages") @approval("a person reads along") @grant
permit (principal, action == Action::"invoke", resource)
when { context has data_class && context.data_class == "supervised" };
