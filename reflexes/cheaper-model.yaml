# `kgents schema reflex` prints the JSON Schema of this file, for editors.
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: cheaper-model }
spec:
  description: Uses the small model when less than a fifth of the caller's budget is left.
  trigger: { request: { calls: [models] } }
  when: request.model == "large" && request.budget_left < 0.2
  then: [ { route: { model: small } } ]
  examples:
    - name: a low budget gets the small model
      given: { request: { model: large, budget_left: 0.1 } }
      expect: [ { route: { model: small } } ]
    - name: a sufficient budget keeps the large model
      given: { request: { model: large, budget_left: 0.2 } }
      expect: nothing
