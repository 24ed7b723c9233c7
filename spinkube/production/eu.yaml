# Helm values of the cluster `eu`, to use after values.yaml.
# Replace the trust domain, which is hard to change later, the regions, the model provider and the host names.
# rules.yaml keeps EU data in regions whose names begin with `eu-`, except those outside the EU, such as eu-west-2.
mesh:
  cluster: eu
  trust_domain: eu.example.com
  region: eu-frankfurt
  providers:
    llm:
      url: http://llm.models/v1
      models: [small]
      region: eu-frankfurt
ingress:
  host: mesh.eu.example.com
federation:
  advertise: federation.eu.example.com:8425
  joinSecret: invitation
