# Rendered from the chart by `cargo xtask manifests`. Do not edit.
---
# Source: kgents/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: policies.policy.kgents.io
spec:
  group: policy.kgents.io
  names:
    categories:
    - kgents
    kind: Policy
    plural: policies
    shortNames:
    - pol
    singular: policy
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Valid")].status
      name: Valid
      priority: 0
      type: string
    - jsonPath: .status.conditions[?(@.type=="InForce")].status
      name: InForce
      priority: 0
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      priority: 0
      type: date
    - jsonPath: .status.conditions[?(@.type=="InForce")].message
      name: Message
      priority: 1
      type: string
    name: v1
    schema:
      openAPIV3Schema:
        description: Cedar policies. In a tenant's namespace they apply only to its
          agents and accounts.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            properties:
              name:
                maxLength: 63
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                type: string
            type: object
          spec:
            description: The policies.
            properties:
              cedar:
                description: One or more policies in the Cedar language.
                maxLength: 262144
                minLength: 1
                type: string
            required:
            - cedar
            type: object
          status:
            default:
              observedGeneration: -1
            properties:
              account:
                description: 'Of a Budget: the account''s name in the mesh.'
                type: string
              conditions:
                description: 'Valid: the spec has no mistake. InForce and Ready: the
                  mesh uses this generation. Reconciling: it may yet. Stalled: the
                  resource needs a correction.'
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      type: string
                  required:
                  - type
                  - status
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              health:
                description: 'Of an AgentCard: unknown, healthy, degraded, failed
                  or paused.'
                type: string
              name:
                description: 'Of a Reflex: its name in the mesh and in policies.'
                type: string
              observedGeneration:
                format: int64
                type: integer
              runtime:
                description: 'Of a Reflex: where it runs now.'
                type: string
              url:
                description: 'Of an AgentCard: the endpoint that the mesh calls.'
                type: string
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: kgents/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: budgets.policy.kgents.io
spec:
  group: policy.kgents.io
  names:
    categories:
    - kgents
    kind: Budget
    plural: budgets
    shortNames:
    - bud
    singular: budget
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Valid")].status
      name: Valid
      priority: 0
      type: string
    - jsonPath: .status.conditions[?(@.type=="InForce")].status
      name: InForce
      priority: 0
      type: string
    - jsonPath: .status.account
      name: Account
      priority: 0
      type: string
    - jsonPath: .spec.tokens
      name: Tokens
      priority: 0
      type: integer
    - jsonPath: .spec.window
      name: Window
      priority: 0
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      priority: 0
      type: date
    - jsonPath: .status.conditions[?(@.type=="InForce")].message
      name: Message
      priority: 1
      type: string
    name: v1
    schema:
      openAPIV3Schema:
        description: Tokens that an account may use in a window of time.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            properties:
              name:
                maxLength: 63
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                type: string
            type: object
          spec:
            description: The account and its limit.
            properties:
              account:
                description: |-
                  The account: the name of a user or agent, or any other name of a-z, 0-9 and `-`. The account
                  `mesh` pays for callers that have no account, and `b-gent` allocates tokens from it.
                maxLength: 63
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                type: string
              cost:
                description: |-
                  The most that model calls may cost in each window, in the currency of the providers'
                  `prices`. With this limit, a call of a model without a price is refused.
                maximum: 1000000000000
                minimum: 0
                nullable: true
                type: number
              parent:
                description: |-
                  The account of another budget. Usage of this account also counts against the limits of that
                  parent, and of the parent's own parents. The default is `mesh`, or a tenant's share.
                maxLength: 63
                nullable: true
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                type: string
              perUser:
                description: |-
                  Default limits for each user who has no Budget. That user's usage also counts against this
                  budget. Only for the account `mesh`.
                nullable: true
                properties:
                  cost:
                    description: Money per window for language models.
                    maximum: 1000000000000
                    minimum: 0
                    nullable: true
                    type: number
                  tokens:
                    description: 'Tokens per window: 1 to 10^15.'
                    maximum: 1000000000000000
                    minimum: 1
                    type: integer
                  warnOnly:
                    description: If true, exceeding these limits raises an alert,
                      and refuses nothing.
                    type: boolean
                required:
                - tokens
                type: object
              separate:
                description: If true, the account has no parent, so the limits of
                  `mesh` do not apply to it.
                type: boolean
              timeZone:
                description: The IANA time zone in which days, weeks and months begin;
                  UTC by default.
                nullable: true
                type: string
              tokens:
                description: 'Tokens per window: 1 to 10^15.'
                maximum: 1000000000000000
                minimum: 1
                type: integer
              user:
                description: |-
                  A user who pays from this account, by name or email address. Not needed if the account has
                  the user's name. A user may be in only one Budget.
                nullable: true
                type: string
              warnOnly:
                description: If true, exceeding this budget raises an alert, and refuses
                  nothing.
                type: boolean
              window:
                description: When the budget resets.
                enum:
                - day
                - hour
                - week
                - month
                - total
                type: string
            required:
            - account
            - tokens
            type: object
          status:
            default:
              observedGeneration: -1
            properties:
              account:
                description: 'Of a Budget: the account''s name in the mesh.'
                type: string
              conditions:
                description: 'Valid: the spec has no mistake. InForce and Ready: the
                  mesh uses this generation. Reconciling: it may yet. Stalled: the
                  resource needs a correction.'
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      type: string
                  required:
                  - type
                  - status
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              health:
                description: 'Of an AgentCard: unknown, healthy, degraded, failed
                  or paused.'
                type: string
              name:
                description: 'Of a Reflex: its name in the mesh and in policies.'
                type: string
              observedGeneration:
                format: int64
                type: integer
              runtime:
                description: 'Of a Reflex: where it runs now.'
                type: string
              url:
                description: 'Of an AgentCard: the endpoint that the mesh calls.'
                type: string
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: kgents/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: agentcards.a2a.kgents.io
spec:
  group: a2a.kgents.io
  names:
    categories:
    - kgents
    kind: AgentCard
    plural: agentcards
    shortNames:
    - ac
    singular: agentcard
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Valid")].status
      name: Valid
      priority: 0
      type: string
    - jsonPath: .status.conditions[?(@.type=="InForce")].status
      name: InForce
      priority: 0
      type: string
    - jsonPath: .status.health
      name: Health
      priority: 0
      type: string
    - jsonPath: .status.url
      name: URL
      priority: 0
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      priority: 0
      type: date
    - jsonPath: .status.conditions[?(@.type=="InForce")].message
      name: Message
      priority: 1
      type: string
    name: v1
    schema:
      openAPIV3Schema:
        description: Describes an agent.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            properties:
              name:
                maxLength: 63
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                type: string
            type: object
          spec:
            description: The agent's description, endpoints and skills.
            properties:
              caFile:
                description: |-
                  A PEM file with the only CAs that may sign the agent's certificate, relative to the mesh
                  folder. By default the system's CAs are trusted.
                nullable: true
                type: string
              capabilities:
                description: More skills, in a short form whose `name` is the skill's
                  id.
                items:
                  description: A skill in the short form.
                  properties:
                    description:
                      description: What the skill does.
                      type: string
                    input_schema:
                      description: |-
                        The JSON Schema of the skill's input. It appears in the served card, and as the input schema
                        of the skill's MCP tool. It also applies to an entry of `skills` with the same id.
                      nullable: true
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    name:
                      description: The skill's id, unique within the agent.
                      type: string
                    output_schema:
                      description: The JSON Schema of the skill's output. The mesh
                        only stores it.
                      nullable: true
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                  required:
                  - name
                  type: object
                type: array
              credentials:
                description: |-
                  The credentials that the mesh sends to the agent: one, or a list of several that use
                  different headers.
                nullable: true
                x-kubernetes-preserve-unknown-fields: true
              description:
                description: What the agent does, in up to 8,192 characters. The router
                  matches questions against it.
                type: string
              forwardHeaders:
                description: The names of the caller's headers that the mesh passes
                  on, such as `X-Request-Id`.
                items:
                  type: string
                type: array
              interfaces:
                description: The agent's endpoints, in order of preference.
                items:
                  description: An endpoint of the agent.
                  properties:
                    binding:
                      description: The protocol of the endpoint.
                      enum:
                      - JSONRPC
                      - HTTP+JSON
                      - GRPC
                      - MCP
                      type: string
                    url:
                      description: An http or https URL. For `GRPC` it may be `HOST:PORT`,
                        where port 443 means TLS.
                      type: string
                    version:
                      description: A2A version; default `1.0`.
                      type: string
                  required:
                  - url
                  type: object
                type: array
              labels:
                additionalProperties:
                  type: string
                description: |-
                  Labels that policies can match on, at most 64. The label `kgents.io/reserve-tokens` sets how
                  many tokens a call of the agent reserves; 100 by default.
                type: object
              mcp_tools:
                description: |-
                  Names of the agent's MCP tools. The mesh only stores them, and asks an MCP server for its
                  real tools.
                items:
                  type: string
                type: array
              name:
                description: A display name; the mesh uses `metadata.name`.
                nullable: true
                type: string
              pin:
                description: 'For an MCP server: whether new and changed tools stay
                  hidden until they are approved.'
                type: boolean
              program:
                description: 'Instead of `interfaces`: an MCP server that the mesh
                  starts and calls over stdio.'
                nullable: true
                properties:
                  command:
                    description: The program and its arguments.
                    items:
                      type: string
                    type: array
                  cwd:
                    description: Its working directory, relative to the mesh folder;
                      by default each user's own folder.
                    nullable: true
                    type: string
                  env:
                    additionalProperties:
                      description: The value of an environment variable.
                      x-kubernetes-preserve-unknown-fields: true
                    description: |-
                      Its environment variables. It inherits only PATH, HOME, LANG, SYSTEMROOT and TZ from the
                      mesh.
                    type: object
                  shared:
                    description: Whether all users share one process. Only for a server
                      that keeps no state.
                    type: boolean
                  unconfined:
                    description: Whether it runs without Landlock, and so can reach
                      the mesh's own files.
                    type: boolean
                required:
                - command
                type: object
              protocols:
                description: |-
                  The agent's protocols, such as `a2a/v1` or `mcp/1.0`. The first one applies to an endpoint
                  given with `kgents agents add FILE --url URL`.
                items:
                  type: string
                type: array
              skills:
                description: The agent's skills, at most 4,096.
                items:
                  description: A skill of the agent.
                  properties:
                    description:
                      description: What the skill does.
                      type: string
                    examples:
                      description: Example requests, at most 128. The router learns
                        from them.
                      items:
                        type: string
                      type: array
                    id:
                      description: The skill's id, unique within the agent.
                      type: string
                    name:
                      description: A display name; defaults to the id.
                      type: string
                    tags:
                      description: Keywords for routing, at most 128.
                      items:
                        type: string
                      type: array
                  required:
                  - id
                  type: object
                type: array
              streaming:
                description: Whether the agent can stream its responses. The default,
                  false, works with every client.
                type: boolean
              timeout:
                description: |-
                  How long to wait for the agent's response or its next event, such as `90s` or `5m`; at most
                  `1h`. Default `upstreams.timeout`.
                nullable: true
                type: string
              version:
                description: The agent's version; default `1.0.0`.
                type: string
            required:
            - description
            type: object
          status:
            default:
              observedGeneration: -1
            properties:
              account:
                description: 'Of a Budget: the account''s name in the mesh.'
                type: string
              conditions:
                description: 'Valid: the spec has no mistake. InForce and Ready: the
                  mesh uses this generation. Reconciling: it may yet. Stalled: the
                  resource needs a correction.'
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      type: string
                  required:
                  - type
                  - status
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              health:
                description: 'Of an AgentCard: unknown, healthy, degraded, failed
                  or paused.'
                type: string
              name:
                description: 'Of a Reflex: its name in the mesh and in policies.'
                type: string
              observedGeneration:
                format: int64
                type: integer
              runtime:
                description: 'Of a Reflex: where it runs now.'
                type: string
              url:
                description: 'Of an AgentCard: the endpoint that the mesh calls.'
                type: string
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: kgents/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: routingexamples.routing.kgents.io
spec:
  group: routing.kgents.io
  names:
    categories:
    - kgents
    kind: RoutingExamples
    plural: routingexamples
    shortNames:
    - rex
    singular: routingexamples
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Valid")].status
      name: Valid
      priority: 0
      type: string
    - jsonPath: .status.conditions[?(@.type=="InForce")].status
      name: InForce
      priority: 0
      type: string
    - jsonPath: .spec.agent
      name: Agent
      priority: 0
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      priority: 0
      type: date
    - jsonPath: .status.conditions[?(@.type=="InForce")].message
      name: Message
      priority: 1
      type: string
    name: v1
    schema:
      openAPIV3Schema:
        description: Example requests that should, or should not, be routed to one
          agent.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            properties:
              name:
                maxLength: 63
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                type: string
            type: object
          spec:
            description: The agent and its examples.
            properties:
              agent:
                description: The agent's name in the mesh; it may be registered later.
                maxLength: 63
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                type: string
              counterExamples:
                description: |-
                  Requests that must not go to the agent. A text cannot be both an example and a
                  counter-example.
                items:
                  description: 'An example request: a sentence or two, at most 2,048
                    bytes.'
                  type: string
                type: array
              examples:
                description: |-
                  Requests that should go to the agent, each of at most 2,048 bytes. The router learns from
                  the last 200.
                items:
                  description: 'An example request: a sentence or two, at most 2,048
                    bytes.'
                  type: string
                type: array
              skill:
                description: |-
                  The id of the agent's skill. By default each example goes to the skill that shares the
                  most words with it.
                maxLength: 128
                minLength: 1
                nullable: true
                type: string
            required:
            - agent
            type: object
          status:
            default:
              observedGeneration: -1
            properties:
              account:
                description: 'Of a Budget: the account''s name in the mesh.'
                type: string
              conditions:
                description: 'Valid: the spec has no mistake. InForce and Ready: the
                  mesh uses this generation. Reconciling: it may yet. Stalled: the
                  resource needs a correction.'
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      type: string
                  required:
                  - type
                  - status
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              health:
                description: 'Of an AgentCard: unknown, healthy, degraded, failed
                  or paused.'
                type: string
              name:
                description: 'Of a Reflex: its name in the mesh and in policies.'
                type: string
              observedGeneration:
                format: int64
                type: integer
              runtime:
                description: 'Of a Reflex: where it runs now.'
                type: string
              url:
                description: 'Of an AgentCard: the endpoint that the mesh calls.'
                type: string
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: kgents/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: pheromones.kgents.io
spec:
  group: kgents.io
  names:
    categories:
    - kgents
    kind: Pheromone
    plural: pheromones
    shortNames:
    - ph
    singular: pheromone
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Valid")].status
      name: Valid
      priority: 0
      type: string
    - jsonPath: .status.conditions[?(@.type=="InForce")].status
      name: InForce
      priority: 0
      type: string
    - jsonPath: .spec.type
      name: Type
      priority: 0
      type: string
    - jsonPath: .spec.target
      name: Target
      priority: 0
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      priority: 0
      type: date
    - jsonPath: .status.conditions[?(@.type=="InForce")].message
      name: Message
      priority: 1
      type: string
    name: v1
    schema:
      openAPIV3Schema:
        description: A signal to agents and reflexes that decays over time, and ends
          when it is deleted.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            properties:
              name:
                maxLength: 63
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                type: string
            type: object
          spec:
            description: The signal.
            properties:
              emittedAt:
                description: |-
                  When it starts to decay, like `2026-01-01T00:00:00Z`. Default: when the resource was
                  created, or its file was last changed.
                nullable: true
                type: string
              halfLifeMinutes:
                description: 'The minutes in which the intensity halves. Default:
                  10.'
                minimum: 0.001
                nullable: true
                type: number
              initialIntensity:
                description: 'The intensity at `emittedAt`, from 0 to 1. Default:
                  1.'
                maximum: 1
                minimum: 0
                nullable: true
                type: number
              payload:
                description: Any value of at most 64 KiB.
                x-kubernetes-preserve-unknown-fields: true
              source:
                description: 'The name that is shown as the pheromone''s sender. Default:
                  the resource''s name.'
                maxLength: 63
                nullable: true
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                type: string
              target:
                description: 'The agent it is meant for. Default: all agents.'
                maxLength: 63
                nullable: true
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                type: string
              ttlSeconds:
                description: The seconds after which the pheromone ends, whatever
                  its intensity.
                minimum: 0.001
                nullable: true
                type: number
              type:
                description: The pheromone type.
                enum:
                - METAPHOR
                - WARNING
                - MEMORY
                - NARRATIVE
                - OPPORTUNITY
                - SCARCITY
                - CAPABILITY
                - STATE
                - TEST
                - INTENT
                - DREAM
                - CHAOS
                type: string
            required:
            - type
            type: object
          status:
            default:
              observedGeneration: -1
            properties:
              account:
                description: 'Of a Budget: the account''s name in the mesh.'
                type: string
              conditions:
                description: 'Valid: the spec has no mistake. InForce and Ready: the
                  mesh uses this generation. Reconciling: it may yet. Stalled: the
                  resource needs a correction.'
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      type: string
                  required:
                  - type
                  - status
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              health:
                description: 'Of an AgentCard: unknown, healthy, degraded, failed
                  or paused.'
                type: string
              name:
                description: 'Of a Reflex: its name in the mesh and in policies.'
                type: string
              observedGeneration:
                format: int64
                type: integer
              runtime:
                description: 'Of a Reflex: where it runs now.'
                type: string
              url:
                description: 'Of an AgentCard: the endpoint that the mesh calls.'
                type: string
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: kgents/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: reflexes.reflex.kgents.io
spec:
  group: reflex.kgents.io
  names:
    categories:
    - kgents
    kind: Reflex
    plural: reflexes
    shortNames:
    - rfx
    singular: reflex
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Valid")].status
      name: Valid
      priority: 0
      type: string
    - jsonPath: .status.conditions[?(@.type=="InForce")].status
      name: InForce
      priority: 0
      type: string
    - jsonPath: .status.name
      name: Principal
      priority: 0
      type: string
    - jsonPath: .status.runtime
      name: Runtime
      priority: 0
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      priority: 0
      type: date
    - jsonPath: .status.conditions[?(@.type=="InForce")].message
      name: Message
      priority: 1
      type: string
    name: v1
    schema:
      openAPIV3Schema:
        description: A small rule that the mesh runs automatically. `kgents reflex
          test` runs its examples.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            properties:
              name:
                maxLength: 63
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                type: string
            type: object
          spec:
            description: The rule's definition.
            properties:
              description:
                description: A one-sentence description, shown in logs.
                maxLength: 300
                type: string
              examples:
                description: The rule's tests. A version that fails one is never deployed.
                items:
                  description: 'A test case: an input and the expected actions.'
                  properties:
                    expect:
                      description: The actions that must occur, with the fields that
                        matter; or `nothing`.
                      x-kubernetes-preserve-unknown-fields: true
                    given:
                      description: The input when the rule is triggered. Omitted fields
                        take their defaults.
                      properties:
                        group:
                          description: 'For rules with `group_by`: the current group.'
                          nullable: true
                          type: string
                        health:
                          description: 'For rules with a `health` trigger: the health
                            change.'
                          nullable: true
                          properties:
                            agent:
                              description: 'The agent. Default: the trigger''s `agent`,
                                or `somebody`.'
                              nullable: true
                              type: string
                            reason:
                              description: A one-sentence reason.
                              type: string
                            status:
                              description: The new status.
                              enum:
                              - unknown
                              - healthy
                              - degraded
                              - failed
                              type: string
                            was:
                              description: 'The previous status. Default: `healthy`.'
                              enum:
                              - unknown
                              - healthy
                              - degraded
                              - failed
                              type: string
                          required:
                          - status
                          type: object
                        memory:
                          additionalProperties:
                            description: A literal value. Examples do not evaluate
                              CEL.
                            x-kubernetes-preserve-unknown-fields: true
                          description: 'The rule''s memory. Default: empty.'
                          type: object
                        now:
                          description: 'The current time. Default: 2026-01-01T00:00:00Z,
                            a Thursday.'
                          nullable: true
                          type: string
                        request:
                          description: 'For rules with a `request` or `response` trigger:
                            the request.'
                          nullable: true
                          properties:
                            arguments:
                              description: 'With `calls`: the tool''s arguments. Their
                                strings are also text, with the role `tool`.'
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                            budget_left:
                              description: 'With `calls`: the share of the caller''s
                                budget that is left. Default: 1.'
                              maximum: 1
                              minimum: 0
                              nullable: true
                              type: number
                            caller:
                              description: 'The caller. Default: the trigger''s `from`,
                                or `somebody`.'
                              nullable: true
                              type: string
                            groups:
                              description: 'With `calls`: the caller''s groups. Default:
                                none.'
                              items:
                                type: string
                              type: array
                            headers:
                              additionalProperties:
                                type: string
                              description: 'Request headers, with lower-case names.
                                Default: none.'
                              type: object
                            kind:
                              description: 'With `calls`: the kind. Default: `tool`
                                or `model` if one is given, or the first in `calls`.'
                              enum:
                              - message
                              - tool
                              - model
                              type: string
                            method:
                              description: 'The request method. Default: `SendMessage`,
                                `tools/call` or `CreateChatCompletion`.'
                              nullable: true
                              type: string
                            model:
                              description: 'With `calls`: the model or alias.'
                              nullable: true
                              type: string
                            origin:
                              description: 'With `calls`: the first caller of the
                                chain. Default: the caller.'
                              nullable: true
                              type: string
                            skill:
                              description: 'The skill that the request names. Default:
                                none.'
                              nullable: true
                              type: string
                            target:
                              description: 'The agent that the request names. Default:
                                the trigger''s `to`, or none.'
                              nullable: true
                              type: string
                            text:
                              description: 'The message text. Default: empty.'
                              type: string
                            text_by_role:
                              description: 'With `calls`: texts by role. `text` has
                                the role `user`, or `tool` in a tool call.'
                              properties:
                                assistant:
                                  nullable: true
                                  type: string
                                definition:
                                  nullable: true
                                  type: string
                                system:
                                  nullable: true
                                  type: string
                                tool:
                                  nullable: true
                                  type: string
                                user:
                                  nullable: true
                                  type: string
                              type: object
                            tool:
                              description: 'With `calls`: the MCP tool.'
                              nullable: true
                              type: string
                          type: object
                        response:
                          description: 'For rules with a `response` trigger: the response.'
                          nullable: true
                          properties:
                            latency:
                              description: 'The time since the request arrived. Default:
                                `0s`.'
                              nullable: true
                              type: string
                            outcome:
                              description: 'How the call ended. Default: `ok`.'
                              enum:
                              - ok
                              - error
                              - timeout
                              type: string
                            text:
                              description: 'The response''s text. Default: empty.'
                              type: string
                          type: object
                        sensed:
                          description: 'For rules with a `sense` trigger: the active
                            pheromones.'
                          items:
                            description: An active pheromone.
                            properties:
                              emitted_at:
                                description: 'The time it was emitted. Default: `now`.'
                                nullable: true
                                type: string
                              intensity:
                                description: 'The current intensity. Default: 1.'
                                maximum: 1
                                minimum: 0
                                nullable: true
                                type: number
                              source:
                                description: 'The emitter. Default: the group, or
                                  `somebody`.'
                                nullable: true
                                type: string
                              target:
                                description: 'The target agent. Default: the group,
                                  or broadcast.'
                                nullable: true
                                type: string
                            type: object
                          nullable: true
                          type: array
                      type: object
                    name:
                      description: A short name for the test case.
                      maxLength: 200
                      minLength: 1
                      type: string
                  required:
                  - name
                  - expect
                  type: object
                type: array
              io_pattern:
                description: The I/O that the rule may do. `emit` and `call` require
                  `mesh-only`.
                enum:
                - none
                - mesh-only
                - k8s-api
                type: string
              memory:
                additionalProperties:
                  description: A value that a rule keeps between runs.
                  properties:
                    type:
                      description: The value's type.
                      enum:
                      - bool
                      - int
                      - uint
                      - double
                      - string
                      - timestamp
                      - duration
                      type: string
                  required:
                  - type
                  type: object
                description: |-
                  Values kept between runs, read as `memory.NAME`. Each is unset at first, so check
                  with `has(memory.NAME)`.
                type: object
              mode:
                description: '`audit` records what the rule would do, and changes
                  nothing.'
                enum:
                - enforce
                - audit
                type: string
              requires_llm:
                description: 'Must be `false`: a reflex cannot use a language model.'
                type: boolean
              requires_python_libs:
                description: 'Must be empty: a reflex cannot use Python.'
                items:
                  type: string
                type: array
              runtime:
                description: Where the rule runs in Kubernetes. A mesh folder's rules
                  are always embedded.
                enum:
                - embedded
                - spinkube
                type: string
              then:
                description: The actions, in order; all or none are performed. In
                  values, `${…}` is CEL.
                items:
                  description: An action. Set exactly one field, apart from `when`.
                  properties:
                    allow:
                      description: Allows the request and skips the remaining reflexes.
                        Policies still apply.
                      nullable: true
                      type: object
                    annotate:
                      description: Sets an annotation on an agent's Deployment.
                      nullable: true
                      properties:
                        agent:
                          description: The agent's name.
                          type: string
                        key:
                          description: The annotation's key.
                          type: string
                        value:
                          description: The annotation's value.
                          type: string
                      required:
                      - agent
                      - key
                      - value
                      type: object
                    call:
                      description: Sends a message to an agent without waiting for
                        the response.
                      nullable: true
                      properties:
                        agent:
                          description: The agent's name.
                          type: string
                        text:
                          description: The message text.
                          type: string
                      required:
                      - agent
                      - text
                      type: object
                    count:
                      description: Increments a counter that is exported as a metric.
                      nullable: true
                      properties:
                        by:
                          description: 'The increment. Default: 1.'
                          nullable: true
                          x-kubernetes-preserve-unknown-fields: true
                        name:
                          description: 'The counter''s name: a-z, 0-9 and `_`. Must
                            be a literal.'
                          type: string
                      required:
                      - name
                      type: object
                    deny:
                      description: Denies the request.
                      nullable: true
                      properties:
                        reason:
                          description: One sentence for the caller.
                          type: string
                      required:
                      - reason
                      type: object
                    emit:
                      description: 'Emits a pheromone: a signal to other agents that
                        decays over time.'
                      nullable: true
                      properties:
                        half_life:
                          description: 'The time in which the intensity halves. Default:
                            `10m`.'
                          nullable: true
                          type: string
                        intensity:
                          description: 'The initial intensity, 0 to 1. Default: 1.'
                          nullable: true
                          x-kubernetes-preserve-unknown-fields: true
                        payload:
                          additionalProperties:
                            description: A literal value, or a string in which `${…}`
                              is CEL.
                            x-kubernetes-preserve-unknown-fields: true
                          description: Named values attached to the pheromone.
                          type: object
                        target:
                          description: 'The target agent. Default: broadcast.'
                          nullable: true
                          type: string
                        ttl:
                          description: The time after which it expires at any intensity,
                            for example `1h`.
                          nullable: true
                          type: string
                        type:
                          description: The pheromone type, for example `SCARCITY`.
                          type: string
                      required:
                      - type
                      type: object
                    event:
                      description: Records a Kubernetes Event on an agent's AgentCard.
                      nullable: true
                      properties:
                        agent:
                          description: The agent's name.
                          type: string
                        reason:
                          description: One word in upper camel case, for example `Overloaded`.
                          type: string
                        text:
                          description: The message.
                          type: string
                        warning:
                          description: If true, its type is `Warning` instead of `Normal`.
                          type: boolean
                      required:
                      - agent
                      - reason
                      - text
                      type: object
                    limit:
                      description: Temporarily rate-limits requests to an agent, a
                        tool or a model, from a caller, or both.
                      nullable: true
                      properties:
                        agent:
                          description: 'Limits requests to this agent. Default: any
                            agent.'
                          nullable: true
                          type: string
                        caller:
                          description: 'Limits requests from this caller. Default:
                            all callers combined.'
                          nullable: true
                          type: string
                        factor:
                          description: Allows this fraction of the recent request
                            rate. Set either this or `rate`.
                          nullable: true
                          x-kubernetes-preserve-unknown-fields: true
                        for:
                          description: How long the limit lasts, for example `60s`.
                          type: string
                        model:
                          description: Limits calls of this model or alias. Excludes
                            `agent` and `tool`.
                          nullable: true
                          type: string
                        rate:
                          description: Allows a fixed rate, for example `20/s`. Set
                            either this or `factor`.
                          nullable: true
                          x-kubernetes-preserve-unknown-fields: true
                        tool:
                          description: 'Limits calls of this MCP tool: of the server
                            `agent`, or of any server.'
                          nullable: true
                          type: string
                      required:
                      - for
                      type: object
                    log:
                      description: Writes a log line.
                      nullable: true
                      properties:
                        level:
                          description: 'The log level. Default: `info`.'
                          enum:
                          - debug
                          - info
                          - warn
                          - error
                          type: string
                        text:
                          description: The log message.
                          type: string
                      required:
                      - text
                      type: object
                    mark:
                      description: Temporarily sets an agent's health, overriding
                        its probes.
                      nullable: true
                      properties:
                        agent:
                          description: The agent's name.
                          type: string
                        for:
                          description: How long the override lasts, for example `5m`.
                          type: string
                        reason:
                          description: A one-sentence, human-readable reason.
                          type: string
                        status:
                          description: '`healthy`, `degraded` or `failed`; `unknown`
                            returns control to the probes.'
                          type: string
                      required:
                      - agent
                      - status
                      - for
                      - reason
                      type: object
                    propose:
                      description: Proposes a change.
                      nullable: true
                      properties:
                        content:
                          description: The new text of the resource, the number of
                            pods, or the image.
                          type: string
                        reason:
                          description: The reason, for reviewers.
                          type: string
                        target:
                          description: '`KIND/NAME`, such as `Budget/research` or
                            `Scale/planner`.'
                          type: string
                      required:
                      - target
                      - content
                      - reason
                      type: object
                    redact:
                      description: Replaces secrets, personal data or the matches
                        of a pattern. Needs `calls`.
                      nullable: true
                      properties:
                        allow_in:
                          description: |-
                            The tools whose arguments may contain a placeholder for a redacted value. `*` matches any
                            text in a name.
                          items:
                            type: string
                          type: array
                        detect:
                          description: Built-in detectors.
                          items:
                            description: A built-in detector.
                            enum:
                            - secret
                            - card
                            - iban
                            - email
                            - phone
                            type: string
                          minItems: 1
                          nullable: true
                          type: array
                        except:
                          description: Regular expressions. A value in which one of
                            them matches is left as it is.
                          items:
                            type: string
                          maxItems: 16
                          type: array
                        pattern:
                          description: A regular expression in RE2 syntax. Its matches
                            have the category `pattern`.
                          nullable: true
                          type: string
                        restore:
                          description: Gives each value a placeholder of its own,
                            and puts the value back in the model's answer.
                          type: boolean
                        restore_at:
                          description: 'With `restore`: the hosts that may get any
                            value in a URL or a command. `*` matches any text.'
                          items:
                            type: string
                          type: array
                        restore_in:
                          description: |-
                            With `restore`: put the original values back only in calls of these tools. `*` matches any
                            text in a name.
                          items:
                            type: string
                          nullable: true
                          type: array
                        roles:
                          description: 'Only text with these roles. Default: all,
                            but only `secret` scans `definition`.'
                          items:
                            description: The author of a text.
                            enum:
                            - system
                            - user
                            - assistant
                            - tool
                            - definition
                            type: string
                          minItems: 1
                          nullable: true
                          type: array
                        with:
                          description: 'The replacement, as plain text. Default: `[REDACTED:CATEGORY]`.'
                          maxLength: 64
                          nullable: true
                          type: string
                      type: object
                    remember:
                      additionalProperties:
                        description: A literal value, or a string in which `${…}`
                          is CEL.
                        x-kubernetes-preserve-unknown-fields: true
                      description: Stores values under names declared in `memory`.
                      nullable: true
                      type: object
                    route:
                      description: Routes the request to an agent, ahead of semantic
                        routing, or to another model.
                      nullable: true
                      properties:
                        agent:
                          description: |-
                            The agent to route to. If the trigger has `calls` and `to`, this agent takes a `share` of
                            the conversations of the agent in `to`, as in a canary release.
                          nullable: true
                          type: string
                        model:
                          description: The model or alias to call instead. Needs `calls`
                            with `models`.
                          nullable: true
                          type: string
                        share:
                          description: 'The share of new conversations to send to
                            `agent`, 0 to 1. Default: 1.'
                          nullable: true
                          x-kubernetes-preserve-unknown-fields: true
                      type: object
                    scale:
                      description: Scales an agent's Deployment.
                      nullable: true
                      properties:
                        agent:
                          description: The agent's name.
                          type: string
                        replicas:
                          description: The number of pods.
                          x-kubernetes-preserve-unknown-fields: true
                      required:
                      - agent
                      - replicas
                      type: object
                    set:
                      description: Sets a tool's argument, or caps a model's output.
                        Needs `calls`.
                      nullable: true
                      properties:
                        argument:
                          description: The name of a top-level argument of the tool.
                            Needs `value` or `default`.
                          minLength: 1
                          nullable: true
                          type: string
                        default:
                          description: 'Applies only if the caller gave no value:
                            any JSON value, or `"${…}"`.'
                          x-kubernetes-preserve-unknown-fields: true
                        default_output_tokens:
                          description: Caps a model's output only if the caller gave
                            no cap.
                          nullable: true
                          x-kubernetes-preserve-unknown-fields: true
                        max_output_tokens:
                          description: Caps a model's output. A lower cap of the caller
                            is kept.
                          nullable: true
                          x-kubernetes-preserve-unknown-fields: true
                        value:
                          description: 'Replaces the caller''s value: any JSON value,
                            or `"${…}"`.'
                          x-kubernetes-preserve-unknown-fields: true
                      type: object
                    truncate:
                      description: |-
                        Shortens the long texts in a tool's result. Needs a `response` trigger with `calls:
                        [tools]`.
                      nullable: true
                      properties:
                        allow_in:
                          description: |-
                            The tools whose arguments may contain the marker that replaces truncated text. `*` matches
                            any text in a name.
                          items:
                            type: string
                          type: array
                        max_chars:
                          description: How many characters to keep of each text.
                          maximum: 16000000
                          minimum: 100
                          type: integer
                      required:
                      - max_chars
                      type: object
                    when:
                      description: A further condition for this action alone, in CEL.
                      nullable: true
                      x-kubernetes-preserve-unknown-fields: true
                  type: object
                minItems: 1
                type: array
              trigger:
                description: 'The event that runs the rule: one of `sense`, `request`,
                  `response`, `schedule`, `health`.'
                properties:
                  health:
                    description: Runs when an agent's health changes; the change is
                      available as `health`.
                    nullable: true
                    properties:
                      agent:
                        description: Only changes of this agent.
                        nullable: true
                        type: string
                    type: object
                  request:
                    description: Runs before each request is routed; the request is
                      available as `request`.
                    nullable: true
                    properties:
                      calls:
                        description: |-
                          The kinds of call whose content the rule sees and may change. Without it, the rule sees no
                          model calls and no tool arguments.
                        items:
                          description: A kind of call.
                          enum:
                          - messages
                          - tools
                          - models
                          type: string
                        minItems: 1
                        nullable: true
                        type: array
                      from:
                        description: Only requests from this caller; `anonymous` matches
                          unauthenticated callers.
                        nullable: true
                        type: string
                      group_by:
                        description: Keeps one memory for each caller or target, which
                          is available as `group`. Needs `calls`.
                        enum:
                        - caller
                        - target
                        type: string
                      to:
                        description: Only requests to this agent, whether the caller
                          names it or the mesh routes to it.
                        nullable: true
                        type: string
                      turn:
                        description: 'The messages of a model call that the rule sees.
                          Default: `all`.'
                        enum:
                        - all
                        - newest
                        type: string
                    type: object
                  response:
                    description: Runs before each response is returned; it is available
                      as `response`, beside `request`.
                    nullable: true
                    properties:
                      calls:
                        description: The kinds of call whose responses the rule sees
                          and may redact.
                        items:
                          description: A kind of call.
                          enum:
                          - messages
                          - tools
                          - models
                          type: string
                        minItems: 1
                        type: array
                      from:
                        description: Only responses to this caller; `anonymous` matches
                          unauthenticated callers.
                        nullable: true
                        type: string
                      group_by:
                        description: Keeps one memory for each caller or target, which
                          is available as `group`.
                        enum:
                        - caller
                        - target
                        type: string
                      skip_caller_errors:
                        description: |-
                          Takes no action and keeps its memory after an error that is not the agent's fault, such as
                          invalid parameters or a tool's error result. `redact` and `deny` still apply.
                        type: boolean
                      skip_tool_calls:
                        description: Whether the rule leaves out the tool calls that
                          a model writes for its client.
                        type: boolean
                      to:
                        description: Only responses of this agent or MCP server.
                        nullable: true
                        type: string
                    required:
                    - calls
                    type: object
                  schedule:
                    description: Runs on a schedule.
                    nullable: true
                    properties:
                      cron:
                        description: A cron expression (minute, hour, day, month,
                          weekday), in UTC.
                        nullable: true
                        type: string
                      every:
                        description: The interval, 1s to 24h. Intervals of a minute
                          or more are aligned to the Unix epoch.
                        nullable: true
                        type: string
                    type: object
                  sense:
                    description: Polls pheromones, which are available as `sensed`,
                      strongest first.
                    nullable: true
                    properties:
                      every:
                        description: The polling interval, 10ms to 1h.
                        type: string
                      group_by:
                        description: |-
                          Runs the rule once per distinct value of this pheromone field. The value is available
                          as `group`, and each group has its own memory.
                        enum:
                        - target
                        - source
                        type: string
                      type:
                        description: The pheromone type.
                        enum:
                        - METAPHOR
                        - WARNING
                        - MEMORY
                        - NARRATIVE
                        - OPPORTUNITY
                        - SCARCITY
                        - CAPABILITY
                        - STATE
                        - TEST
                        - INTENT
                        - DREAM
                        - CHAOS
                        type: string
                    required:
                    - type
                    type: object
                type: object
              when:
                description: 'The condition, in CEL. Default: `true`. `false` disables
                  the rule.'
                x-kubernetes-preserve-unknown-fields: true
            required:
            - trigger
            - then
            type: object
          status:
            default:
              observedGeneration: -1
            properties:
              account:
                description: 'Of a Budget: the account''s name in the mesh.'
                type: string
              conditions:
                description: 'Valid: the spec has no mistake. InForce and Ready: the
                  mesh uses this generation. Reconciling: it may yet. Stalled: the
                  resource needs a correction.'
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      type: string
                  required:
                  - type
                  - status
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              health:
                description: 'Of an AgentCard: unknown, healthy, degraded, failed
                  or paused.'
                type: string
              name:
                description: 'Of a Reflex: its name in the mesh and in policies.'
                type: string
              observedGeneration:
                format: int64
                type: integer
              runtime:
                description: 'Of a Reflex: where it runs now.'
                type: string
              url:
                description: 'Of an AgentCard: the endpoint that the mesh calls.'
                type: string
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: kgents/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: proposals.kgents.io
spec:
  group: kgents.io
  names:
    categories:
    - kgents
    kind: Proposal
    plural: proposals
    shortNames:
    - prop
    singular: proposal
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.target
      name: Target
      priority: 0
      type: string
    - jsonPath: .status.id
      name: ID
      priority: 0
      type: string
    - jsonPath: .status.phase
      name: Phase
      priority: 0
      type: string
    - jsonPath: .status.risk
      name: Risk
      priority: 0
      type: string
    - jsonPath: .status.message
      name: Message
      priority: 1
      type: string
    name: v1
    schema:
      openAPIV3Schema:
        description: A change to a resource of this namespace, which the mesh reviews
          and merges.
        properties:
          spec:
            properties:
              content:
                description: The whole new resource as YAML. For a Policy it is Cedar
                  text, for Scale a number of pods, and for Image an image.
                type: string
              delete:
                description: If true, the proposal deletes the target.
                type: boolean
              groups:
                description: All of the creator's groups. Filled in where the cluster
                  has MutatingAdmissionPolicy.
                items:
                  type: string
                type: array
              proposer:
                description: The creator's user name, as `kubectl auth whoami` shows
                  it.
                type: string
              reason:
                description: The reason for the change, for reviewers.
                type: string
              target:
                description: KIND/NAME. The kinds are AgentCard, Policy, Budget, Reflex,
                  RoutingExamples, Scale and Image.
                type: string
            required:
            - target
            - reason
            - proposer
            type: object
            x-kubernetes-validations:
            - message: the spec cannot change; create another Proposal
              rule: self == oldSelf
          status:
            default:
              observedGeneration: -1
            properties:
              conditions:
                description: 'Ready: it is merged. Reconciling: it is under way. Stalled:
                  it ended without a merge.'
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      type: string
                    observedGeneration:
                      format: int64
                      type: integer
                    reason:
                      type: string
                    status:
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      type: string
                  required:
                  - type
                  - status
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              id:
                description: Its ID for `kgents proposals`.
                type: string
              message:
                description: Its last step.
                type: string
              observedGeneration:
                format: int64
                type: integer
              phase:
                description: Its phase.
                type: string
              risk:
                description: low, medium, high or critical.
                type: string
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
