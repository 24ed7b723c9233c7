# `kgents schema reflex` prints the JSON Schema of this file, for editors.
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: redact-secrets }
spec:
  description: Keeps secrets and card numbers out of responses.
  # A changed tool call would write placeholders into the caller's files.
  trigger: { response: { calls: [messages, tools, models], skip_tool_calls: true } }
  then:
    - redact: { detect: [secret, card] }
  examples:
    # The escape keeps secret scanners from reporting this made-up key.
    - name: an access key is replaced
      given: { response: { text: "The key is \x41KIAQ3ZT5WJ7N2XB6RVC." } }
      expect: [ { redact: { text: "The key is [REDACTED:secret]." } } ]
    - name: a card number in a tool's result is replaced
      given: { request: { tool: find_order }, response: { text: Paid with 4111 1111 1111 1111 } }
      expect: [ { redact: { text: "Paid with [REDACTED:card]" } } ]
    - name: other text is unchanged
      given: { response: { text: Order 1234 ships on Monday. } }
      expect: nothing
