// Text attributes (SGR): how escape sequences change them, and how they are drawn.

/**
 * Colours are CSS values made from numbers only; "" is the default.
 * @typedef {Readonly<{
 *   foreground: string, background: string, bold: boolean, dim: boolean, italic: boolean,
 *   underline: boolean, inverse: boolean, hidden: boolean, strike: boolean,
 * }>} Style
 */

/** @type {Style} */
export const PLAIN = {
  foreground: "",
  background: "",
  bold: false,
  dim: false,
  italic: false,
  underline: false,
  inverse: false,
  hidden: false,
  strike: false,
};

/** @type {Record<number, Partial<Style>>} */
const ATTRIBUTES = {
  0: PLAIN,
  1: { bold: true },
  2: { dim: true },
  3: { italic: true },
  4: { underline: true },
  7: { inverse: true },
  8: { hidden: true },
  9: { strike: true },
  22: { bold: false, dim: false },
  23: { italic: false },
  24: { underline: false },
  27: { inverse: false },
  28: { hidden: false },
  29: { strike: false },
  39: { foreground: "" },
  49: { background: "" },
};

/** @param {number[]} channels */
const rgb = (channels) => `rgb(${[0, 1, 2].map((i) => Math.min(channels[i] ?? 0, 255)).join(" ")})`;

/**
 * One of xterm's 256 colours: 16 from the theme, a 6x6x6 cube, and 24 greys.
 * @param {number} index
 */
function palette(index) {
  if (index < 16) return `var(--ansi-${index})`;
  if (index >= 232) return rgb(Array(3).fill(8 + 10 * (index - 232)));
  const steps = [36, 6, 1].map((weight) => Math.floor((index - 16) / weight) % 6);
  return rgb(steps.map((step) => (step ? 55 + 40 * step : 0)));
}

/**
 * The colour after 38, 48 or 58: `5;N` or `2;R;G;B`, or the same as subparameters.
 * @param {number[]} subparameters
 * @param {number[][]} following Parameters that belong to the colour are removed.
 */
function extendedColour(subparameters, following) {
  const [mode, ...values] = subparameters.length
    ? subparameters
    : following.splice(0, following[0]?.[0] === 2 ? 4 : 2).map(([value]) => value);
  if (mode === 5) return palette(values[0] ?? 0);
  // A fourth value, in front, is a colour space.
  return mode === 2 ? rgb(values.slice(-3)) : "";
}

/**
 * The style after `CSI parameters m`.
 * @param {Style} style
 * @param {number[][]} parameters
 * @returns {Style}
 */
export function applySgr(style, parameters) {
  const next = { ...style };
  const queue = [...parameters];
  for (let group = queue.shift(); group; group = queue.shift()) {
    const [code, ...subparameters] = group;
    if (code === 38) next.foreground = extendedColour(subparameters, queue);
    else if (code === 48) next.background = extendedColour(subparameters, queue);
    else if (code === 58) extendedColour(subparameters, queue);
    else if (code === 4 && subparameters[0] === 0) next.underline = false;
    else if (code >= 30 && code <= 37) next.foreground = palette(code - 30);
    else if (code >= 40 && code <= 47) next.background = palette(code - 40);
    else if (code >= 90 && code <= 97) next.foreground = palette(code - 82);
    else if (code >= 100 && code <= 107) next.background = palette(code - 92);
    else Object.assign(next, ATTRIBUTES[code]);
  }
  return next;
}

const FLAGS = /** @type {const} */ (["bold", "dim", "italic", "underline", "hidden", "strike"]);

/**
 * @param {string} text
 * @param {Style} style
 */
export function styledSpan(text, style) {
  const span = document.createElement("span");
  span.textContent = text;
  if (style === PLAIN) return span;
  const { foreground, background, inverse } = style;
  span.style.color = inverse ? background || "var(--console-bg)" : foreground;
  span.style.backgroundColor = inverse ? foreground || "var(--console-text)" : background;
  span.classList.add(...FLAGS.filter((flag) => style[flag]).map((flag) => `ansi-${flag}`));
  return span;
}
