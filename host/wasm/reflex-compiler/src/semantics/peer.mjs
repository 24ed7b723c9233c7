// Made-up conditions, each with made-up memories, and what another implementation of CEL
// makes of them: `node peer.mjs SEED CONDITIONS MEMORIES` prints them as JSON.
import { celEnv, celUint, parse, plan } from '@bufbuild/cel';
import { create } from '@bufbuild/protobuf';
import { DurationSchema, TimestampSchema } from '@bufbuild/protobuf/wkt';

let [seed, conditions, memories] = process.argv.slice(2).map(BigInt);
// Source: xorshift64*, Vigna 2016.
const roll = (sides) => {
  seed ^= seed >> 12n;
  seed ^= (seed << 25n) & 0xffffffffffffffffn;
  seed ^= seed >> 27n;
  return Number(((seed * 0x2545f4914f6cdd1dn) & 0xffffffffffffffffn) >> 33n) % sides;
};
const pick = (from) => from[roll(from.length)];

// How an expression is made of others. Types: Bool, Int, Uint, Double, String, Length of
// time, Time; each stands for an expression. Left out is where this implementation departs:
// quotients of uints above 2^63 are errors to it, and the least int % -1, an overflow in
// CEL's own implementations, is 0; dates before the year 100 are
// others to it, and it reads a clock to the millisecond.
const forms = {
  B: [
    '(B && B)', '(B || B)', '(B && B && B)', '(B || B || B)', '!(B)', '(B ? B : B)',
    '(I == I)', '(I < I)', '(I >= I)', '(U != U)', '(U <= U)', '(D == D)', '(D < D)', '(D > D)',
    '(I < D)', '(U >= I)', '(S == S)', '(S < S)', '(B == B)', '(L < L)', '(L == L)', '(T > T)', '(T != T)',
    '(S).contains(S)', '(S).startsWith(S)', '(S).endsWith(S)', "(S).matches('^[a-z]+$')",
    '(I in [I, I, I])', "(S in ['a', S])", "(S in {'a': 1, 'b': 2})",
    '[I, I].all(x, x > I)', '[I, I, I].exists(x, 6 / x == I)', '[I, I, I].all(x, 6 / x != I)',
    '[S, S].exists_one(x, x == S)', "[S, S].exists(x, [x, S].all(y, y != ''))",
    "({'a': I, 'b': I} == {'b': I, 'a': I})", '([I, I] == [I, I])',
  ],
  I: [
    '(I + I)', '(I - I)', '(I * I)', '(I / I)', '(I % 7)', '(I % -3)', '(I % 0)', '-(I)', '(B ? I : I)',
    '(S).size()', 'size([I, I])', '[I, I, I].filter(x, x > I).size()', '[I, I].map(x, x * 2)[1]',
    '[I, I][I]', "{'a': I}['a']", "{'a': I}[S]", 'int(U)', 'int(D)', 'int(T)',
    '(T).getFullYear()', '(T).getMonth()', '(T).getDayOfYear()', '(T).getDayOfWeek()',
    '(T).getHours()', '(T).getMilliseconds()', '(L).getMinutes()', '(L).getSeconds()',
  ],
  U: ['(U + U)', '(U - U)', '(U * U)', '(U / 2u)', '(U / 0u)', '(U % 7u)', '(U % 0u)', 'uint(I)', 'uint(D)'],
  D: ['(D + D)', '(D - D)', '(D * D)', '(D / D)', '-(D)', 'double(I)', 'double(U)'],
  S: ['(S + S)', 'string(I)', 'string(U)', '(B ? S : S)', "['a', S][I]"],
  L: ['(T - T)', '(L + L)', '(L - L)'],
  T: ['(T + L)', '(T - L)'],
};
const leaves = {
  B: ['true', 'false', 'memory.b', 'has(memory.i)', 'has(memory.s)'],
  I: ['0', '1', '-1', '7', '9223372036854775807', 'memory.i', 'memory.i'],
  U: ['0u', '1u', '18446744073709551615u', 'memory.u', 'memory.u'],
  D: ['0.0', '1.5', '-2.5', '1e300', 'memory.d', 'memory.d'],
  S: ["''", "'a'", "'ñandú'", "'🐱'", "'aXbXc'", 'memory.s', 'memory.s'],
  L: ["duration('0')", "duration('-1.5s')", "duration('2540400h')", 'memory.l'],
  T: [
    "timestamp('2026-01-31T23:59:59.5Z')", "timestamp('0101-03-01T00:00:00Z')",
    "timestamp('9999-12-31T23:59:59.999Z')", 'memory.t',
  ],
};
const expression = (type, depth) =>
  depth === 0 || roll(5) === 0
    ? pick(leaves[type])
    : pick(forms[type]).replace(/\b[BIUDSLT]\b/g, (part) => expression(part, depth - 1));

// Values as the other side reads them, and as this implementation takes them.
const same = (all) => all.map((value) => [value, value]);
const long = (all, make) => all.map((value) => [String(value), make(value)]);
const time = (all, schema) => all.map(([seconds, nanos]) => [[Number(seconds), nanos], create(schema, { seconds, nanos })]);
const values = {
  b: same([true, false]),
  i: long([0n, 1n, 2n, -3n, 6n, -(2n ** 63n), 2n ** 63n - 1n, 2n ** 53n], (value) => value),
  u: long([0n, 1n, 2n, 6n, 2n ** 64n - 1n, 2n ** 63n], celUint),
  d: [...same([0, 1, 0.5, -7.9, 1e19]), ['NaN', NaN], ['inf', Infinity]],
  s: same(['', 'a', 'b', 'ñ', '🐱a', 'aXb']),
  l: time([[0n, 0], [1n, 5e8], [0n, -1000000], [60n, 0], [4611686018n, 0]], DurationSchema),
  t: time([[0n, 0], [-1n, 999000000], [1772323199n, 5000000], [253402300799n, 0]], TimestampSchema),
};
const remembered = () => Object.keys(values).filter(() => roll(8) > 0).map((name) => [name, ...pick(values[name])]);
const truth = (condition, memory) => {
  try {
    const value = condition({ memory: new Map(memory.map(([name, , value]) => [name, value])) });
    return typeof value === 'boolean' ? value : null;
  } catch {
    return null;
  }
};
const answers = (text, memories) => {
  const condition = plan(celEnv(), parse(text));
  return { text, values: memories.map((memory) => truth(condition, memory)) };
};

const texts = Array.from({ length: Number(conditions) }, () => expression('B', 4));
const all = Array.from({ length: Number(memories) }, remembered);
process.stdout.write(JSON.stringify({
  conditions: texts.map((text) => answers(text, all)),
  memories: all.map((memory) => memory.map(([name, value]) => [name, value])),
}));
