# `kgents schema reflex` prints the JSON Schema of this file, for editors.
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: mask-secrets }
spec:
  description: Models never see secrets or email addresses. Their answers get the values back.
  trigger: { request: { calls: [models] } }
  then:
    - redact: { detect: [secret, email], restore: true, except: ['@example\.com$'] }
  examples:
    # In a call, each placeholder ends in a code of its own.
    - name: a password is masked
      given: { request: { model: large, text: "postgres://app:made-up-1@db/app" } }
      expect: [ { redact: { text: "postgres://app:MASKED_SECRET@db/app" } } ]
    - name: an address is masked, unless it is an example
      given: { request: { model: large, text: "ann@acme.test, not bob@example.com" } }
      expect: [ { redact: { text: "MASKED_EMAIL, not bob@example.com" } } ]
    - name: other text is unchanged
      given: { request: { model: large, text: Summarize chapter 12. } }
      expect: nothing
