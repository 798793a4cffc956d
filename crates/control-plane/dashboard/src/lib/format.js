// Formatting of times and sizes, and parsing of Kubernetes quantities.

/** @param {number} ms */
export function duration(ms) {
  const seconds = Math.max(0, Math.floor(ms / 1000));
  if (seconds < 120) return `${seconds}s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)}m`;
  if (seconds < 172_800) return `${Math.floor(seconds / 3600)}h`;
  const days = Math.floor(seconds / 86_400);
  return days < 730 ? `${days}d` : `${Math.floor(days / 365)}y`;
}

/** @param {string | number} time RFC 3339, or milliseconds since 1970. */
export const elapsed = (time) => Date.now() - new Date(time).getTime();

/** @param {number} value */
const round = (value) => String(Number(value.toFixed(value < 10 ? 1 : 0)));

/** @param {number} value */
export function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1);
  return `${round(value / 1024 ** power)} ${units[power]}`;
}

/** @param {number} value */
export const cores = (value) => (value < 1 ? `${round(value * 1000)}m` : plural(Number(round(value)), "core"));

/**
 * @param {number} count
 * @param {string} noun
 */
export const plural = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;

/** @type {Record<string, number>} */
const SUFFIXES = {
  n: 1e-9, u: 1e-6, m: 1e-3, k: 1e3, M: 1e6, G: 1e9, T: 1e12, P: 1e15, E: 1e18,
  Ki: 2 ** 10, Mi: 2 ** 20, Gi: 2 ** 30, Ti: 2 ** 40, Pi: 2 ** 50, Ei: 2 ** 60,
};

/**
 * The value of a quantity such as `250m`, `64Mi` or `1e3`; 0 if there is none.
 * @param {string | number | undefined} text
 */
export function quantity(text) {
  const [, number, suffix] = /^(.*?)([numk]|[KMGTPE]i?)?$/.exec(String(text ?? "")) ?? [];
  return (Number(number) || 0) * (SUFFIXES[suffix] ?? 1);
}

/**
 * `a=1, b=2`
 * @param {Record<string, unknown> | undefined} map
 * @param {string} [separator]
 */
export const pairs = (map, separator = ", ") =>
  Object.entries(map ?? {}).map(([key, value]) => `${key}=${value}`).join(separator);

/**
 * A LabelSelector in the syntax of the `labelSelector` parameter.
 * @param {{matchLabels?: Record<string, string>, matchExpressions?: {key: string, operator: string, values?: string[]}[]}} selector
 */
export function selectorText({ matchLabels, matchExpressions }) {
  const expressions = (matchExpressions ?? []).map(({ key, operator, values }) => {
    if (operator === "Exists") return key;
    return operator === "DoesNotExist" ? `!${key}` : `${key} ${operator.toLowerCase()} (${values})`;
  });
  return [pairs(matchLabels, ","), ...expressions].filter(Boolean).join(",");
}
