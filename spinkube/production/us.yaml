# Helm values of the cluster `us`, to use after values.yaml.
# Replace the trust domain, which is hard to change later, the regions, the model provider and the host names.
# rules.yaml keeps EU data in regions whose names begin with `eu-`, except those outside the EU, such as eu-west-2.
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
