# `kgents schema reflex` prints the JSON Schema of this file, for editors.
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: template }
spec:
  description: Refuses messages, tool calls and model calls from a test environment.
  mode: enforce # `audit` records what would happen, and changes nothing
  trigger: { request: { calls: [messages, tools, models] } }
  when: '"x-environment" in request.headers && request.headers["x-environment"].lowerAscii() != "production"'
  then:
    - deny: { reason: "This mesh serves production only, not ${request.headers['x-environment']}." }
  examples:
    - name: a call from staging is refused
      given: { request: { headers: { x-environment: staging } } }
      expect:
        - deny: { reason: "This mesh serves production only, not staging." }
    - name: a call from production passes
      given: { request: { headers: { x-environment: Production } } }
      expect: nothing
    - name: a call without the header passes
      given: { request: {} }
      expect: nothing
