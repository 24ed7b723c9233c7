"""Makes the files beside it: cards signed by the official Python SDK, and the public keys.

    python3 -m venv venv && venv/bin/pip install 'a2a-sdk[signing]==1.4.1'
    venv/bin/python make.py

The private keys are thrown away, so a second run makes other signatures.
"""

import json
import pathlib

from a2a.types import AgentCard
from a2a.utils.signing import _canonicalize_agent_card, create_agent_card_signer
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from google.protobuf.json_format import MessageToDict, ParseDict
from jwt.algorithms import ECAlgorithm

HERE = pathlib.Path(__file__).parent

PLAIN = {
    "name": "Recipe Agent",
    "description": "Helps with recipes – auch auf Deutsch 🍲",
    "version": "1.0.0",
    "supportedInterfaces": [
        {"url": "https://recipes.example/a2a", "protocolBinding": "JSONRPC", "protocolVersion": "1.0"}
    ],
    "capabilities": {"streaming": False},
    "defaultInputModes": ["text/plain"],
    "defaultOutputModes": ["text/plain"],
    "skills": [{"id": "cook", "name": "Cook", "description": "Finds a recipe", "tags": ["food"]}],
}

SCOPES = {"read": "Read", "write": "Write"}
FLOWS = {
    "code": {"authorizationCode": {"authorizationUrl": "https://a.example", "tokenUrl": "https://t.example",
                                   "refreshUrl": "https://r.example", "scopes": SCOPES, "pkceRequired": True}},
    "client": {"clientCredentials": {"tokenUrl": "https://t.example", "refreshUrl": "https://r.example", "scopes": SCOPES}},
    "implicit": {"implicit": {"authorizationUrl": "https://a.example", "refreshUrl": "https://r.example", "scopes": SCOPES}},
    "password": {"password": {"tokenUrl": "https://t.example", "refreshUrl": "https://r.example", "scopes": SCOPES}},
    "device": {"deviceCode": {"deviceAuthorizationUrl": "https://d.example", "tokenUrl": "https://t.example",
                              "refreshUrl": "https://r.example", "scopes": SCOPES}},
}

# Every member that a card can have, said in a way that no form leaves out.
FULL = PLAIN | {
    "supportedInterfaces": [PLAIN["supportedInterfaces"][0] | {"tenant": "kitchen"}],
    "provider": {"url": "https://acme.example", "organization": "Acme"},
    "documentationUrl": "https://docs.example",
    "iconUrl": "https://icons.example/a.png",
    "capabilities": {
        "streaming": True, "pushNotifications": False, "extendedAgentCard": True,
        "extensions": [{"uri": "https://x.example/v1", "description": "More", "required": True,
                        "params": {"limit": 42, "share": 0.1, "large": 1e21, "small": 1.5e-7, "deep": {"ok": [True, "ü"]}}}],
    },
    "securitySchemes": {
        "key": {"apiKeySecurityScheme": {"description": "A key", "location": "header", "name": "x-api-key"}},
        "http": {"httpAuthSecurityScheme": {"description": "A token", "scheme": "Bearer", "bearerFormat": "JWT"}},
        "oidc": {"openIdConnectSecurityScheme": {"description": "Log in", "openIdConnectUrl": "https://o.example"}},
        "mtls": {"mtlsSecurityScheme": {"description": "A certificate"}},
    } | {
        name: {"oauth2SecurityScheme": {"description": name, "flows": flow, "oauth2MetadataUrl": "https://m.example"}}
        for name, flow in FLOWS.items()
    },
    "securityRequirements": [{"schemes": {"code": {"list": ["read"]}}}],
    "skills": [PLAIN["skills"][0] | {
        "examples": ["What can I cook with leeks?"], "inputModes": ["text/plain"], "outputModes": ["image/png"],
        "securityRequirements": [{"schemes": {"client": {"list": ["write"]}}}],
    }],
}

# What the SDK does not sign, though it says something.
LOOSE = PLAIN | {
    "description": "",
    "securitySchemes": {"http": {"httpAuthSecurityScheme": {"scheme": "Bearer"}}},
    "securityRequirements": [{"schemes": {"http": {"list": []}}}],
}


def sign(name, card, key, algorithm):
    message = ParseDict(card, AgentCard())
    header = {"kid": name, "alg": algorithm, "jku": None, "typ": "JOSE"}
    signed = create_agent_card_signer(key, {k: v for k, v in header.items() if v})(message)
    # As a server would send it: the card as it was written, with the signature put in.
    written = card | {"signatures": MessageToDict(signed)["signatures"]}
    (HERE / f"{name}.json").write_text(json.dumps(written, indent=1, ensure_ascii=False) + "\n")
    return message


point = ec.generate_private_key(ec.SECP256R1())
sign("plain", PLAIN, point, "ES256")
full = sign("full", FULL, point, "ES256")
(HERE / "full.payload").write_text(_canonicalize_agent_card(full))
jwk = json.loads(ECAlgorithm.to_jwk(point.public_key()))
keys = [jwk | {"kid": name, "use": "sig"} for name in ("plain", "full", "loose")]
(HERE / "es256.jwks.json").write_text(json.dumps({"keys": keys}, indent=1) + "\n")

sign("loose", LOOSE, point, "ES256")
loose = json.loads((HERE / "loose.json").read_text())
(HERE / "loose.json").write_text(json.dumps(loose | {"x-price": 7}, indent=1) + "\n")

for name, key, algorithm in [
    ("ed25519", ed25519.Ed25519PrivateKey.generate(), "EdDSA"),
    ("rsa", rsa.generate_private_key(65537, 2048), "RS256"),
]:
    sign(name, PLAIN, key, algorithm)
    pem = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    (HERE / f"{name}.pem").write_bytes(pem)
