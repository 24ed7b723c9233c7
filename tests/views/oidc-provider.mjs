// npm's oidc-provider at its defaults, with the public client `kgents`: node oidc-provider.mjs PORT MESH_URL
import Provider from "oidc-provider";

const [port, mesh] = process.argv.slice(2);
const client = {
  client_id: "kgents",
  // Only a native client may use any loopback port.
  application_type: "native",
  token_endpoint_auth_method: "none",
  grant_types: ["authorization_code", "refresh_token"],
  redirect_uris: [`${mesh}/login/callback`, "http://127.0.0.1/callback"],
};
new Provider(`http://127.0.0.1:${port}`, { clients: [client] }).listen(Number(port), "127.0.0.1");
