# `kgents schema reflex` prints the JSON Schema of this file, for editors.
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: deny-secrets }
spec:
  description: Refuses messages that mention a password.
  trigger: { request: {} }
  when: request.text.lowerAscii().contains("password")
  then: [ { deny: { reason: Do not send passwords to agents. } } ]
  examples:
    - name: a password is refused
      given: { request: { text: My password is 1234 } }
      expect: [ { deny: {} } ]
    - name: other messages pass
      given: { request: { text: add 1 and 2 } }
      expect: nothing
