# The places in which a secret can travel. Each entry is one operation:
#
#   protocols    how the caller sends it
#   to, method   the agent and the JSON-RPC method; for a model, the path
#   request      harmless parameters
#   response     a harmless script of the upstream, if its default does not fit
#   in_request   by place, members that are merged into `request`
#   in_response  by place, a script
#
# secret.rs has the placeholders, and upstream.rs the form of scripts. A case has one secret.

- protocols: [a2a, a2a-rest]
  to: teller
  method: SendMessage
  request: &message { message: { messageId: m-1, role: ROLE_USER, parts: [{ text: hello }] } }
  in_request:
    a text part: { message: { parts: [{ text: hello }, { text: use $SECRET now }] } }
    an escaped text: { message: { parts: [{ text: use $ESCAPED now }] } }
    a data part: { message: { parts: [{ data: { deep: [{ value: $SECRET }] } }] } }
    a key: { message: { parts: [{ data: { $SECRET: 1 } }] } }
    a number: { message: { parts: [{ data: { card: $NUMBER } }] } }
    metadata: { message: { metadata: { note: $SECRET } } }
  in_response:
    a text part: { result: { message: { messageId: a, role: ROLE_AGENT, parts: [{ text: it is $SECRET }] } } }
    a key: { result: { message: { messageId: a, role: ROLE_AGENT, parts: [{ data: { $SECRET: 1 } }] } } }
    a number: { result: { message: { messageId: a, role: ROLE_AGENT, parts: [{ data: { card: $NUMBER } }] } } }
    an error: { error: { code: -32042, message: cannot use $SECRET } }
    an error's details: { error: { code: -32042, message: failed, data: [{ "@type": type.googleapis.com/google.rpc.ErrorInfo, reason: BAD_KEY, domain: a.example, metadata: { key: $SECRET } }] } }

- protocols: [a2a]
  to: teller
  method: SendMessage
  request: *message
  in_response:
    an artifact: { result: { task: { id: $TASK, contextId: $TASK, status: { state: TASK_STATE_COMPLETED }, artifacts: [{ artifactId: a, parts: [{ text: $SECRET }] }] } } }
    a history: { result: { task: { id: $TASK, contextId: $TASK, status: { state: TASK_STATE_COMPLETED }, history: [{ messageId: a, role: ROLE_AGENT, parts: [{ text: $SECRET }] }] } } }
    a failed task: { result: { task: { id: $TASK, contextId: $TASK, status: { state: TASK_STATE_FAILED, message: { messageId: a, role: ROLE_AGENT, parts: [{ text: $SECRET }] } } } } }

- protocols: [a2a, a2a-rest]
  to: teller
  method: SendStreamingMessage
  request: *message
  response: { events: [{ result: { message: { messageId: a, role: ROLE_AGENT, parts: [{ text: fine }] } } }] }
  in_request:
    a text part: { message: { parts: [{ text: $SECRET }] } }
  in_response:
    two chunks: &chunks
      events:
        - &working { result: { task: { id: $TASK, contextId: $TASK, status: { state: TASK_STATE_WORKING } } } }
        - { result: { artifactUpdate: { taskId: $TASK, contextId: $TASK, artifact: { artifactId: a, parts: [{ text: it is $HEAD }] } } } }
        - { result: { artifactUpdate: { taskId: $TASK, contextId: $TASK, append: true, artifact: { artifactId: a, parts: [{ text: $TAIL }] } } } }
        - { result: { statusUpdate: { taskId: $TASK, contextId: $TASK, status: { state: TASK_STATE_COMPLETED } } } }
    a status:
      events:
        - *working
        - { result: { statusUpdate: { taskId: $TASK, contextId: $TASK, status: { state: TASK_STATE_COMPLETED, message: { messageId: a, role: ROLE_AGENT, parts: [{ text: $SECRET }] } } } } }
    an error: { events: [*working, { error: { code: -32042, message: cannot use $SECRET } }] }

# A caller of A2A 0.3, to an agent of 1.0 and of 0.3. Then a caller of 1.0, to an agent of 0.3.
- protocols: [a2a-old]
  to: teller
  method: message/stream
  request: &old { message: { kind: message, messageId: m-1, role: user, parts: [{ kind: text, text: hello }] } }
  response: { events: [{ result: { message: { messageId: a, role: ROLE_AGENT, parts: [{ text: fine }] } } }] }
  in_request:
    a text part: { message: { parts: [{ kind: text, text: $SECRET }] } }
  in_response:
    two chunks: *chunks

- protocols: [a2a-old]
  to: elder
  method: message/send
  request: *old
  response: &old-response { result: { kind: message, messageId: a, role: agent, parts: [{ kind: text, text: fine }] } }
  in_request:
    a text part: { message: { parts: [{ kind: text, text: $SECRET }] } }
    a data part: { message: { parts: [{ kind: data, data: { card: $NUMBER } }] } }
  in_response: &old-responses
    a text part: { result: { kind: message, messageId: a, role: agent, parts: [{ kind: text, text: $SECRET }] } }
    an artifact: { result: { kind: task, id: $TASK, contextId: $TASK, status: { state: completed }, artifacts: [{ artifactId: a, parts: [{ kind: data, data: { key: $SECRET } }] }] } }
    an error: { error: { code: -32042, message: cannot use $SECRET } }

- protocols: [a2a-old]
  to: elder
  method: message/stream
  request: *old
  in_response:
    two chunks:
      events:
        - { result: { kind: task, id: $TASK, contextId: $TASK, status: { state: working } } }
        - { result: { kind: artifact-update, taskId: $TASK, contextId: $TASK, artifact: { artifactId: a, parts: [{ kind: text, text: it is $HEAD }] } } }
        - { result: { kind: artifact-update, taskId: $TASK, contextId: $TASK, append: true, artifact: { artifactId: a, parts: [{ kind: text, text: $TAIL }] } } }
        - { result: { kind: status-update, taskId: $TASK, contextId: $TASK, final: true, status: { state: completed } } }

- protocols: [a2a]
  to: elder
  method: SendMessage
  request: *message
  response: *old-response
  in_request:
    a text part: { message: { parts: [{ text: $SECRET }] } }
  in_response: *old-responses

- protocols: [mcp, mcp-legacy, mcp-merged]
  to: shop
  method: tools/call
  request: { name: lookup, arguments: { query: hello }, _meta: { progressToken: p } }
  in_request:
    an argument: { arguments: { query: use $SECRET now } }
    a nested argument: { arguments: { deep: [{ value: $ESCAPED }] } }
    a key: { arguments: { $SECRET: 1 } }
    a number: { arguments: { card: $NUMBER } }
  in_response:
    a text: &tool-text { result: { content: [{ type: text, text: it is $SECRET }] } }
    structured content: &structured { result: { content: [], structuredContent: { deep: [$SECRET] } } }
    a key: { result: { content: [], structuredContent: { $SECRET: 1 } } }
    a number: { result: { content: [], structuredContent: { card: $NUMBER } } }
    an embedded resource: &embedded { result: { content: [{ type: resource, resource: { uri: "notes://all", text: $SECRET } }] } }
    a tool error: &tool-error { result: { isError: true, content: [{ type: text, text: cannot use $SECRET }] } }
    an error: &error { error: { code: -32603, message: cannot use $SECRET } }
    an error's data: { error: { code: -32603, message: failed, data: { key: $SECRET } } }
    a streamed result: { events: [*tool-text] }
    a progress message:
      events:
        - { method: notifications/progress, params: { progress: 1, message: using $SECRET } }
        - { result: { content: [] } }

- protocols: [mcp, mcp-legacy]
  to: shop
  method: prompts/get
  request: { name: greeting }
  response: { result: { messages: [] } }
  in_request:
    an argument: { arguments: { name: $SECRET } }
  in_response:
    a message: { result: { messages: [{ role: user, content: { type: text, text: $SECRET } }] } }

- protocols: [mcp, mcp-legacy]
  to: shop
  method: resources/read
  request: { uri: "notes://all" }
  in_response:
    a text: { result: { contents: [{ uri: "notes://all", text: $SECRET }] } }

# An A2A message to an MCP server.
- protocols: [a2a]
  to: shop
  method: SendMessage
  request: { message: { messageId: m-1, role: ROLE_USER, parts: [{ data: { tool: lookup, arguments: {} } }] } }
  in_request:
    an argument: { message: { parts: [{ data: { tool: lookup, arguments: { query: $SECRET } } }] } }
    a number: { message: { parts: [{ data: { tool: lookup, arguments: { card: $NUMBER } } }] } }
  in_response:
    a text: *tool-text
    structured content: *structured
    an embedded resource: *embedded
    a tool error: *tool-error
    an error: *error

# An MCP call of an A2A agent's skill.
- protocols: [mcp-merged]
  to: teller
  method: tools/call
  request: { name: answer, arguments: { message: hello } }
  in_request:
    the message: { arguments: { message: $SECRET } }
    the data: { arguments: { data: { card: $NUMBER } } }
  in_response:
    a text part: { result: { message: { messageId: a, role: ROLE_AGENT, parts: [{ text: $SECRET }] } } }

- protocols: [model]
  method: /v1/chat/completions
  request: { model: small, max_tokens: 50, messages: [{ role: user, content: hello }] }
  in_request:
    a system message: { messages: [{ role: system, content: use $SECRET }] }
    a user message: { messages: [{ role: user, content: use $ESCAPED }] }
    a content part: { messages: [{ role: user, content: [{ type: text, text: my card is $CARD }] }] }
    an assistant message: { messages: [{ role: assistant, content: $SECRET }] }
    a tool call: { messages: [{ role: assistant, tool_calls: [{ id: c, type: function, function: { name: f, arguments: '{"key":"$SECRET"}' } }] }] }
    a number in a tool call: { messages: [{ role: assistant, tool_calls: [{ id: c, type: function, function: { name: f, arguments: '{"card":$CARD}' } }] }] }
    a tool result: { messages: [{ role: tool, tool_call_id: c, content: $SECRET }] }
  in_response:
    a message: { body: { choices: [{ message: { role: assistant, content: it is $SECRET } }] } }
    a second choice: { body: { choices: [{ message: { content: fine } }, { index: 1, message: { content: $SECRET } }] } }
    a refusal: { body: { choices: [{ message: { refusal: not with $SECRET } }] } }
    a tool call: { body: { choices: [{ message: { tool_calls: [{ id: c, type: function, function: { name: f, arguments: '{"key":"$SECRET"}' } }] } }] } }
    an error: { status: 400, body: { error: { message: cannot use $SECRET, type: invalid_request_error } } }
    an error that is not JSON: { status: 400, text: cannot use $SECRET }

- protocols: [model]
  method: /v1/chat/completions
  request: { model: small, max_tokens: 50, stream: true, messages: [{ role: user, content: hello }] }
  in_response:
    two deltas:
      events:
        - { choices: [{ index: 0, delta: { content: it is $HEAD } }] }
        - { choices: [{ index: 0, delta: { content: $TAIL } }] }
        - { choices: [{ index: 0, delta: {}, finish_reason: stop }] }
        - "[DONE]"
    interleaved choices:
      events:
        - { choices: [{ index: 0, delta: { content: it is $HEAD } }] }
        - { choices: [{ index: 1, delta: { content: something else } }] }
        - { choices: [{ index: 0, delta: { content: $TAIL }, finish_reason: stop }] }
        - { choices: [{ index: 1, delta: {}, finish_reason: stop }] }
        - "[DONE]"
    a tool call:
      events:
        - { choices: [{ index: 0, delta: { tool_calls: [{ index: 0, id: c, type: function, function: { name: f, arguments: '{"key":"$HEAD' } }] } }] }
        - { choices: [{ index: 0, delta: { tool_calls: [{ index: 0, function: { arguments: '$TAIL"}' } }] } }] }
        - { choices: [{ index: 0, delta: {}, finish_reason: tool_calls }] }
        - "[DONE]"
    an error: { events: [{ choices: [{ index: 0, delta: { content: "Well. " } }] }, { error: { message: cannot use $SECRET } }] }

- protocols: [model]
  method: /v1/responses
  request: { model: small, max_output_tokens: 50, input: hello }
  in_request:
    the input: { input: use $SECRET }
    the instructions: { instructions: use $SECRET }
    a message: { input: [{ role: user, content: [{ type: input_text, text: $SECRET }] }] }
    a function call: { input: [{ type: function_call, call_id: c, name: f, arguments: '{"key":"$SECRET"}' }] }
    a function's output: { input: [{ type: function_call_output, call_id: c, output: $SECRET }] }
  in_response:
    a message: { body: { id: $TASK, output: [{ type: message, role: assistant, content: [{ type: output_text, text: $SECRET }] }] } }
    a function call: { body: { id: $TASK, output: [{ type: function_call, call_id: c, name: f, arguments: '{"key":"$SECRET"}' }] } }
    a reasoning summary: { body: { id: $TASK, output: [{ type: reasoning, summary: [{ type: summary_text, text: $SECRET }] }] } }
    a failure: { body: { id: $TASK, status: failed, output: [], error: { code: server_error, message: cannot use $SECRET } } }

- protocols: [model]
  method: /v1/responses
  request: { model: small, max_output_tokens: 50, stream: true, input: hello }
  in_response:
    two deltas:
      events:
        - { type: response.output_text.delta, item_id: i, output_index: 0, content_index: 0, delta: it is $HEAD }
        - { type: response.output_text.delta, item_id: i, output_index: 0, content_index: 0, delta: $TAIL }
        - { type: response.output_text.done, item_id: i, output_index: 0, content_index: 0, text: it is $SECRET }
        - { type: response.completed, response: { id: $TASK, output: [{ type: message, content: [{ type: output_text, text: it is $SECRET }] }] } }
    a function call:
      events:
        - { type: response.function_call_arguments.delta, item_id: i, output_index: 0, delta: '{"key":"$HEAD' }
        - { type: response.function_call_arguments.delta, item_id: i, output_index: 0, delta: '$TAIL"}' }
        - { type: response.function_call_arguments.done, item_id: i, output_index: 0, arguments: '{"key":"$SECRET"}' }
        - { type: response.completed, response: { id: $TASK, output: [{ type: function_call, call_id: c, name: f, arguments: '{"key":"$SECRET"}' }] } }

- protocols: [model]
  method: /v1/embeddings
  request: { model: small, input: hello }
  response: { body: { data: [], usage: { prompt_tokens: 3 } } }
  in_request:
    the input: { input: $SECRET }
    a list of inputs: { input: [hello, $SECRET] }
  in_response:
    an error: { status: 400, body: { error: { message: cannot embed $SECRET } } }

- protocols: [model]
  method: /v1/messages
  request: { model: claude, max_tokens: 50, messages: [{ role: user, content: hello }] }
  in_request:
    the system prompt: { system: use $SECRET }
    a system block: { system: [{ type: text, text: $SECRET }] }
    a user message: { messages: [{ role: user, content: $SECRET }] }
    a tool's input: { messages: [{ role: assistant, content: [{ type: tool_use, id: t, name: f, input: { key: $SECRET } }] }] }
    a key: { messages: [{ role: assistant, content: [{ type: tool_use, id: t, name: f, input: { $SECRET: 1 } }] }] }
    a number: { messages: [{ role: assistant, content: [{ type: tool_use, id: t, name: f, input: { card: $NUMBER } }] }] }
    a tool result: { messages: [{ role: user, content: [{ type: tool_result, tool_use_id: t, content: $SECRET }] }] }
    a block of a tool result: { messages: [{ role: user, content: [{ type: tool_result, tool_use_id: t, content: [{ type: text, text: $SECRET }] }] }] }
    a document: { messages: [{ role: user, content: [{ type: document, source: { type: text, media_type: text/plain, data: $SECRET } }] }] }
  in_response:
    a text: { body: { type: message, content: [{ type: text, text: it is $SECRET }] } }
    a thought: { body: { type: message, content: [{ type: thinking, thinking: it is $SECRET, signature: c2ln }] } }
    a tool's input: { body: { type: message, content: [{ type: tool_use, id: t, name: f, input: { card: $NUMBER } }] } }
    an error: { status: 400, body: { type: error, error: { type: invalid_request_error, message: cannot use $SECRET } } }

- protocols: [model]
  method: /v1/messages/count_tokens
  request: { model: claude }
  response: { body: { input_tokens: 3 } }
  in_request:
    a user message: { messages: [{ role: user, content: $SECRET }] }

- protocols: [model]
  method: /v1/messages
  request: { model: claude, max_tokens: 50, stream: true, messages: [{ role: user, content: hello }] }
  in_response:
    two deltas:
      events:
        - { type: content_block_start, index: 0, content_block: { type: text, text: "" } }
        - { type: content_block_delta, index: 0, delta: { type: text_delta, text: it is $HEAD } }
        - { type: content_block_delta, index: 0, delta: { type: text_delta, text: $TAIL } }
        - { type: content_block_stop, index: 0 }
        - { type: message_stop }
    a tool's input:
      events:
        - { type: content_block_start, index: 0, content_block: { type: tool_use, id: t, name: f, input: {} } }
        - { type: content_block_delta, index: 0, delta: { type: input_json_delta, partial_json: '{"key":"$HEAD' } }
        - { type: content_block_delta, index: 0, delta: { type: input_json_delta, partial_json: '$TAIL"}' } }
        - { type: content_block_stop, index: 0 }
        - { type: message_stop }
