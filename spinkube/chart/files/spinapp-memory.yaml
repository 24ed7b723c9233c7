# What `memory: auto` means for each component. docs/internals/benchmark-results.md has the figures.
gateway: { requests: 64Mi, limits: 1Gi }
router: { requests: 64Mi, limits: 1Gi }
policy: { requests: 96Mi, limits: 5Gi }
pheromone: { requests: 64Mi, limits: 1Gi }
health: { requests: 64Mi, limits: 1Gi }
decide: { requests: 128Mi, limits: 5Gi }
reflex: { requests: 128Mi, limits: 1Gi }
