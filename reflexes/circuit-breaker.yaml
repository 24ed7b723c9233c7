# `kgents schema reflex` prints the JSON Schema of this file, for editors.
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: circuit-breaker }
spec:
  description: After five failures in a row, an agent gets no calls for 30 seconds.
  # Callers' own mistakes, such as invalid parameters, neither count nor reset the count.
  trigger: { response: { calls: [messages, tools], group_by: target, skip_caller_errors: true } }
  memory: { failures: { type: int } }
  when: response.outcome != "ok" || (has(memory.failures) && memory.failures > 0)
  then:
    # Only a success resets the count, so a failure after the pause starts the next one.
    - remember:
        failures: "${response.outcome == 'ok' ? 0 : has(memory.failures) ? memory.failures + 1 : 1}"
    # Expressions read the memory from before this run.
    - limit: { agent: "${group}", factor: 0, for: 30s }
      when: response.outcome != "ok" && has(memory.failures) && memory.failures >= 4
  examples:
    - name: the first failure is counted
      given: { group: weather, response: { outcome: error } }
      expect: [ { remember: { failures: 1 } } ]
    - name: the fifth failure opens the circuit
      given: { group: weather, memory: { failures: 4 }, response: { outcome: timeout } }
      expect: [ { limit: { agent: weather, factor: 0, for: 30s } } ]
    - name: a success resets the count
      given: { group: weather, memory: { failures: 4 }, response: { outcome: ok } }
      expect: [ { remember: { failures: 0 } } ]
    - name: a healthy agent is left alone
      given: { group: weather, response: { outcome: ok } }
      expect: nothing
