# `kgents schema reflex` prints the JSON Schema of this file, for editors.
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: truncate-results }
spec:
  description: No text in a tool's result is longer than 50,000 characters.
  trigger: { response: { calls: [tools] } }
  then: [ { truncate: { max_chars: 50000 } } ]
  examples:
    - name: a short result is unchanged
      given: { request: { tool: search }, response: { text: Two orders match. } }
      expect: nothing
