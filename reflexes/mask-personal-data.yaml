# `kgents schema reflex` prints the JSON Schema of this file, for editors.
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: mask-personal-data }
spec:
  description: Masks email addresses, phone numbers, cards and accounts for models, and restores them in answers.
  trigger: { request: { calls: [models] } }
  then:
    - redact: { detect: [email, phone, card, iban], restore: true }
  examples:
    - name: contact details are masked
      given: { request: { model: large, text: Write to ann@example.com or call +44 20 7946 0958 } }
      expect: [ { redact: { text: "Write to MASKED_EMAIL or call MASKED_PHONE" } } ]
    - name: a tool's result is masked too
      given: { request: { model: large, text_by_role: { tool: IBAN DE89 3704 0044 0532 0130 00 } } }
      expect: [ { redact: { text: "IBAN MASKED_IBAN" } } ]
    - name: other text is unchanged
      given: { request: { model: large, text: Summarize chapter 12. } }
      expect: nothing
