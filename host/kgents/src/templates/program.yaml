# Written by `kgents agents add --mcp`: a server of tools that the mesh starts itself.
# Variables that it needs go under `env`. Delete this file to take it out.
apiVersion: a2a.kgents.io/v1
kind: AgentCard
metadata:
  name: "{agent}"
spec:
  description: Tools of {agent}
  program:
    command: {command}
    env: {}
