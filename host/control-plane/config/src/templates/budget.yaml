# `kgents schema budget` prints the JSON Schema of this file, for editors.
#
# The token budget of the whole mesh. Every other Budget is within this one, unless it
# has `separate: true`. To allocate tokens from it:
#   kgents call b-gent "allocate 2000 tokens to translation"
apiVersion: policy.kgents.io/v1
kind: Budget
metadata:
  name: mesh
spec:
  account: mesh
  # A day of one coding agent: 3,000 turns of 150,000 tokens. Cached tokens count too.
  tokens: 500000000
  # hour, day, week, month or total
  window: day
  # The limit of each user who has no Budget, within the one above. It includes
  # what agents spend for her.
  # perUser: { tokens: 50000000 }
