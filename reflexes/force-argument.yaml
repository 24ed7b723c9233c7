# `kgents schema reflex` prints the JSON Schema of this file, for editors.
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: force-argument }
spec:
  description: Makes every query read-only, and returns 100 rows unless the caller gives a limit.
  trigger: { request: { calls: [tools] } }
  when: request.tool == "query"
  then:
    - set: { argument: read_only, value: true }
    - set: { argument: limit, default: 100 }
  examples:
    - name: a query becomes read-only
      given: { request: { tool: query, arguments: { sql: SELECT 1, read_only: false } } }
      expect:
        - set: { argument: read_only, value: true }
        - set: { argument: limit, default: 100 }
    - name: other tools are unchanged
      given: { request: { tool: list_tables } }
      expect: nothing
