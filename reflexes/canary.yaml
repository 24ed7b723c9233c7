# `kgents schema reflex` prints the JSON Schema of this file, for editors.
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: canary }
spec:
  description: A tenth of the new conversations with weather go to weather-v2.
  trigger: { request: { calls: [messages], to: weather } }
  then: [ { route: { agent: weather-v2, share: 0.1 } } ]
  examples:
    - name: the canary gets its share
      given: { request: { text: "Will it rain?" } }
      expect: [ { route: { agent: weather-v2, share: 0.1 } } ]
