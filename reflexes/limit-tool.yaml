# `kgents schema reflex` prints the JSON Schema of this file, for editors.
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: limit-tool }
spec:
  description: Each caller may send ten emails an hour.
  trigger: { request: { calls: [tools] } }
  when: request.tool == "send_email"
  then:
    - limit: { tool: send_email, caller: "${request.caller}", rate: 10/h, for: 1h }
  examples:
    - name: the sender is limited
      given: { request: { caller: ann, tool: send_email } }
      expect: [ { limit: { tool: send_email, caller: ann, rate: 10/h } } ]
    - name: other tools are not limited
      given: { request: { caller: ann, tool: read_inbox } }
      expect: nothing
