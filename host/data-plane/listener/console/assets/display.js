// Shows untrusted text and JSON to a person, with nothing hidden or rounded, and callers by the names that people know.

const INVISIBLE = /(?! )[\p{Cc}\p{Cf}\p{Z}\p{Default_Ignorable_Code_Point}\u2800]/gu;
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s"{}[\],:]+/g;
/** What `host/protocols/caller/src/display.rs` shows: no space, quote, bracket, slash or letter without a shape. */
const SAFE_NAME = /^(?:(?![`"<>\\/\u115f\u1160\u3164\uffa0])[!-~\p{Alphabetic}\p{N}])*$/u;
/** Deeper levels are not indented further, which bounds the size of the output. */
const INDENT_LEVELS_MAX = 32;

/** Replaces control, bidirectional and invisible characters with JSON escapes. @param {string} text */
export const escapeInvisible = (text) =>
  text.replace(INVISIBLE, (letter) => letter.split("").map((unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`).join(""));

/** Like `escapeInvisible`, but keeps line breaks and tabs. @param {string} text */
export const escapeLines = (text) => text.replace(/\r\n/g, "\n").replace(/[^\n\t]+/g, escapeInvisible);

/** Decodes `_` and two hexadecimal digits. Returns null unless the mesh escapes some text as `name`. @param {string} name */
function unescapeName(name) {
  if (!/^(?:[A-Za-z0-9.-]|_(?!2[de]|3[0-9]|[46][1-9a-f]|[57][0-9a])[0-9a-f]{2})*$/.test(name)) return null;
  try {
    return decodeURIComponent(name.replaceAll("_", "%"));
  } catch {
    return null;
  }
}

/** An issuer's prefix is not escaped, and can have a `_` of its own. @param {string} name */
function unescapeAddress(name) {
  const at = name.indexOf("_40");
  for (let start = 0; start <= at; start += 1) {
    const address = start === 0 || name[start - 1] === "_" ? unescapeName(name.slice(start)) : null;
    if (address !== null) return name.slice(0, start) + address;
  }
  return null;
}

/**
 * A caller or account for people, as `display_path` in `host/protocols/caller/src/display.rs` writes it: `ada_40example.com`
 * is `ada@example.com`. What precedes the name in an account, owner or SPIFFE ID stays. Only users' names are escaped.
 * @param {string} id
 */
export function displayName(id) {
  const path = id.slice(0, id.lastIndexOf("/") + 1);
  const name = id.slice(path.length);
  if (path && !/(^|\/)users?\/$/.test(path)) return escapeInvisible(id);
  const known = /^(k8s|oauth)\./.test(name) ? unescapeName(name) : unescapeAddress(name);
  return escapeInvisible(known !== null && SAFE_NAME.test(known) ? path + known : id);
}

/** Only a user's default account has an escaped name: `room_40a` stands as it is. @param {string} account */
export const displayAccount = (account) => (account.includes("/") ? displayName : escapeInvisible)(account);

/**
 * Parses JSON so that `JSON.stringify` writes its numbers unchanged, in browsers that have `JSON.rawJSON`.
 * @param {string} text @returns {any}
 */
export function parseExact(text) {
  const { rawJSON } = /** @type {{rawJSON?: (text: string) => object}} */ (JSON);
  return JSON.parse(text, (_, value, /** @type {{source?: string}} */ { source } = {}) =>
    (typeof value === "number" && rawJSON && source && source !== String(value) ? rawJSON(source) : value));
}

/** @param {string} token */
const opens = (token) => token === "{" || token === "[";
/** @param {string} token */
const closes = (token) => token === "}" || token === "]";

/**
 * Indents a member of a JSON object. It works on the text, because `JSON.parse` rounds numbers and drops duplicate keys.
 * @param {string} json @param {string} name
 */
export function indentedMember(json, name) {
  let [shown, depth, previous, isInside] = ["", 0, "", false];
  for (const token of json.match(TOKEN) ?? []) {
    depth += Number(opens(previous)) - Number(closes(token));
    if (isInside) {
      if (depth === 0 || (depth === 1 && token === ",")) break;
      if (previous === "," || opens(previous) !== closes(token)) shown += `\n${"  ".repeat(Math.min(depth - 1, INDENT_LEVELS_MAX))}`;
      if (token.startsWith('"')) shown += escapeInvisible(JSON.stringify(JSON.parse(token)));
      else shown += token === ":" ? ": " : token;
    }
    isInside ||= depth === 1 && token === ":" && previous === JSON.stringify(name);
    previous = token;
  }
  return shown;
}
