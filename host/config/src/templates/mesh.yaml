# yaml-language-server: $schema=https://raw.githubusercontent.com/kgents/kgents/main/docs/schemas/mesh.json
#
# Who this mesh is and how it behaves. Every key below is at its default, so an
# empty file would do the same. `kgents schema mesh` prints what is allowed;
# `kgents check` tells what is wrong.

# Root of all identities here: spiffe://mesh.local/agents/<name>.
trust_domain: mesh.local

# This cluster's name, as routing and audit show it.
cluster: local

# Where callers connect, and where /metrics is. Port 0 takes a free one.
listen: 127.0.0.1:8420
admin: 127.0.0.1:8421

# Callers without an identity: deny, or allow (as the user `anonymous`).
anonymous: deny

# Which addresses agents may have besides public ones: loopback, private
# (10/8, 172.16/12, 192.168/16, 100.64/10, fc00::/7), or a network like 10.1.0.0/16.
upstreams:
  allow: [loopback]
  timeout: 60s
  connect_timeout: 5s

# Where callers may have push notifications sent, besides public addresses.
notifications:
  allow: []

# The agent that takes what nobody else takes.
# fallback: echo

# When a searched agent is good enough: calibrated probabilities from 0 to 1.
thresholds:
  accept: 0.8
  prefer_local: 0.85

# An OpenAI-compatible embeddings endpoint, instead of the installed model.
# encoder:
#   url: http://127.0.0.1:11434/v1
#   model: nomic-embed-text

# Cards to register at start: URLs, or files of this folder. Cards under agents/
# are registered anyway.
agents: []

# Whose signatures of cards count, by the names that policies know: a file with their
# public keys, or the URL of their JWKS. required: true refuses cards from elsewhere that
# none of them signed.
cards:
  signers: {}
  issuers: []
  required: false
  # true: served cards have nothing for clients of A2A 0.3.
  omit_legacy: false

# true: an agent is only called once the intent to do so is safe on disk, at the
# price of a second wait for the disk. What was answered is on disk either way.
audit:
  strict: false

# How often agents are probed, and when they count as slow.
health:
  every: 10s
  timeout: 5s

# How questions were decided and what wakes reflexes, without callers' words, for `kgents
# router replay` and `kgents reflex replay`: for so long, in so many bytes. text: true keeps
# the words too, encrypted for each caller.
history:
  days: 7
  bytes: 268435456
  text: false

# The largest request body, in bytes.
limits:
  body: 4194304

# Which of the rules are in force that come with the mesh; [] turns them all off.
# Your own lie under reflexes/.
reflexes:
  shipped: [sense-and-warn, route-by-rule, limit-callers, check-health]
