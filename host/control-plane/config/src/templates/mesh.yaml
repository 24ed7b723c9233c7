# `kgents schema mesh` prints the JSON Schema of this file, for editors.
#
# Mesh configuration. Every key below but `delegation.enforce` and `reservations` has
# its default value.
# `kgents schema mesh` prints the schema; `kgents check` validates this file.

# SPIFFE trust domain of all identities: spiffe://mesh.local/agents/<name>.
trust_domain: mesh.local

# This cluster's name, shown in routing decisions and audit events. The audit trail is
# signed with it, so choose it before the first start.
cluster: local

# For a federation, where each cluster needs its own name and trust domain.
# region: eu-west-1
# federation:
#   listen: 127.0.0.1:8425

# Listen addresses for callers and for /metrics. Port 0 picks a free port.
listen: 127.0.0.1:8420
admin: 127.0.0.1:8421

# How long calls in flight may take to finish after SIGTERM.
drain_timeout: 10s

# Unauthenticated callers: deny, or allow (as the user `anonymous`).
anonymous: deny

# Allowlist of non-public agent addresses: loopback, private (10/8, 172.16/12,
# 192.168/16, 100.64/10, fc00::/7), or a CIDR range such as 10.1.0.0/16.
upstreams:
  allow: [loopback]
  timeout: 60s
  connect_timeout: 5s

# Allowlist of non-public addresses for push notification webhooks.
notifications:
  allow: []

# The agent that receives questions that match no other agent.
# fallback: echo

# Confidence thresholds for routing: calibrated probabilities from 0 to 1.
thresholds:
  accept: 0.8
  prefer_local: 0.85
  locality_penalty: 0.9

# An OpenAI-compatible embeddings endpoint, instead of the installed model.
# encoder:
#   url: http://127.0.0.1:11434/v1
#   model: nomic-embed-text

# Cards to register at startup: URLs, or files in this folder. Cards under agents/ are
# always registered.
agents: []

# Trusted card signers. Each maps a name, used in policies, to a public key file or a
# JWKS URL. `required: true` rejects external cards that none of them signed.
cards:
  signers: {}
  issuers: []
  required: false
  # true omits the fields for A2A 0.3 clients from served cards.
  omit_legacy: false

# A task that nobody has used for this long can no longer be read through the mesh.
owners:
  retention: 30d

# An agent reaches another agent or a tool for a user only if she may use that too.
# Her `forbid` policies and her budget apply whatever this says.
delegation:
  enforce: true

# The reservation mode for language model calls. With `estimate`, calls in flight
# can overrun a limit. The default, `worst-case`, is a hard ceiling, but refuses long
# contexts early, and request fields that the mesh cannot price.
reservations: estimate

# The currency of all prices and cost limits. Nothing is converted.
currency: USD

# Health check interval. A response slower than `timeout` marks the agent degraded.
health:
  every: 10s
  timeout: 5s

# Retention of routing decisions and reflex trigger events, for `kgents router replay`
# and `kgents reflex replay`. Question text is not stored unless `text: true`, which
# encrypts it with a key per caller.
history:
  days: 7
  bytes: 268435456
  text: false

# The maximum request body size in bytes, and the most tokens that an agent that has
# registered itself may report for one call.
limits:
  body: 4194304
  claim_tokens: 100000

# `shipped` lists the enabled built-in reflexes; [] disables them all. Put your own
# reflexes in reflexes/.
reflexes:
  shipped: [sense-and-warn, route-by-rule, limit-callers, check-health]
