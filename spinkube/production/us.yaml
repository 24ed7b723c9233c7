# Helm values of the cluster `us`, to use after values.yaml.
mesh:
  cluster: us
  trust_domain: us.example.com
  region: us-east
  providers:
    llm:
      url: http://llm.models/v1
      models: [small]
      region: us-east
ingress:
  host: mesh.us.example.com
federation:
  advertise: federation.us.example.com:8425
