// Checks that the console names callers as `host/protocols/caller/src/display.rs` does: node display.test.mjs
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

// Without a package.json, older versions of Node.js do not load a `.js` file as a module.
const source = readFileSync(new URL("assets/display.js", import.meta.url), "base64");
const { displayAccount, displayName } = await import(`data:text/javascript;base64,${source}`);

for (const [name, expected] of [
  ["ada_40example.com", "ada@example.com"],
  ["ada_5fl_2bci_40example.com", "ada_l+ci@example.com"],
  ["o_27brien_40example.com", "o'brien@example.com"],
  ["ren_c3_a9_40example.com", "rené@example.com"],
  ["oauth.ada_40example.com", "oauth.ada@example.com"],
  ["oauth.auth0_7c17", "oauth.auth0|17"],
  ["k8s.system_3aadmin", "k8s.system:admin"],
  ["sso_ada_40example.com", "sso_ada@example.com"],
  ["user/ada_40example.com", "user/ada@example.com"],
  ["spiffe://eu/users/ada_40example.com", "spiffe://eu/users/ada@example.com"],
]) assert.equal(displayName(name), expected);

for (const name of [
  "", "ada", "build_20", "build_2f", "ci_bot", "a_0ab_40example.com", "a_60_40example.com", "_e2_80_aeada_40example.com",
  "oauth._3cscript_3e", "oauth._61da", "oauth._ff", "agents/room_40a",
]) assert.equal(displayName(name), name);

assert.equal(displayAccount("users/a_40b.org"), "users/a@b.org");
assert.equal(displayAccount("room_40a"), "room_40a");
