# `kgents schema reflex` prints the JSON Schema of this file, for editors.
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: template }
spec:
  description: Removes invisible Unicode tag characters, which can hide instructions to a model.
  mode: enforce # `audit` records what would happen, and changes nothing
  trigger: { request: { calls: [messages, tools, models] } }
  # What src/lib.rs may do, and the inputs that it needs. The mesh enforces both.
  rust: { may: [redact], reads: [text], categories: [invisible] }
  examples:
    - name: hidden text is removed
      given: { request: { text: "Hello\U000E0068\U000E0069!" } }
      expect:
        - redact: { text: Hello! }
    - name: other text passes
      given: { request: { text: Grüße! } }
      expect: nothing
