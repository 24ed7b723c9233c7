# `kgents schema reflex` prints the JSON Schema of this file, for editors.
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: block-by-argument }
spec:
  description: Refuses to delete files under /etc.
  trigger: { request: { calls: [tools] } }
  # This compares text. The server must still resolve `..` and symbolic links.
  when: >-
    request.tool == "delete_file" &&
    "path" in request.arguments && request.arguments["path"].startsWith("/etc")
  then: [ { deny: { reason: Files under /etc may not be deleted. } } ]
  examples:
    - name: a system file is protected
      given: { request: { tool: delete_file, arguments: { path: /etc/hosts } } }
      expect: [ { deny: {} } ]
    - name: another file may be deleted
      given: { request: { tool: delete_file, arguments: { path: /tmp/notes } } }
      expect: nothing
    - name: a system file may be read
      given: { request: { tool: read_file, arguments: { path: /etc/hosts } } }
      expect: nothing
