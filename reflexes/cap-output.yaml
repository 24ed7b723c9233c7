# `kgents schema reflex` prints the JSON Schema of this file, for editors.
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: cap-output }
spec:
  description: No model writes more than 1,000 tokens in one call.
  trigger: { request: { calls: [models] } }
  then: [ { set: { max_output_tokens: 1000 } } ]
  examples:
    - name: every call is capped
      given: { request: { model: large } }
      expect: [ { set: { max_output_tokens: 1000 } } ]
