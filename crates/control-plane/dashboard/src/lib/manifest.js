// Just enough YAML to know where a document must be sent. The server parses and validates it.

/**
 * The documents of a YAML stream, without the empty ones.
 * @param {string} text
 */
export const documents = (text) => text.replaceAll("\r\n", "\n").split(/^---(?:[ \t].*)?$/m).filter((part) => /^\s*[^\s#]/m.test(part));

/**
 * The scalar value of `key` on a line with exactly this indentation.
 * @param {string} text
 * @param {string} indentation
 * @param {string} key
 */
const scalar = (text, indentation, key) => new RegExp(`^${indentation}${key}:\\s*["']?([\\w./-]+)`, "m").exec(text)?.[1];

/**
 * The type and namespace of a document in JSON or in block-style YAML.
 * @param {string} text
 * @returns {{apiVersion?: string, kind?: string, namespace?: string}}
 */
export function identify(text) {
  try {
    const { apiVersion, kind, metadata } = JSON.parse(text);
    return { apiVersion, kind, namespace: metadata?.namespace };
  } catch {
    // Not JSON. Only the metadata's own `namespace` counts, not that of a label or a subject.
    const [, inline = "", block = ""] = /^metadata:(.*)((?:\n(?:[ #].*)?$)*)/m.exec(text) ?? [];
    const flow = /^\s*\{(.*)\}/s.exec(inline + block)?.[1].replace(/\{[^{}]*\}/g, "");
    const namespace = flow === undefined
      ? scalar(block, /^ +(?=[^\s#])/m.exec(block)?.[0] ?? "", "namespace")
      : scalar(flow.replace(/^\s*|,\s*/g, "\n"), "", "namespace");
    return { apiVersion: scalar(text, "", "apiVersion"), kind: scalar(text, "", "kind"), namespace };
  }
}

/**
 * The server's YAML without `metadata.managedFields`, which an update may omit.
 * @param {string} yaml
 */
export const withoutManagedFields = (yaml) =>
  yaml.replace(/^(metadata:\n(?:(?: .*)?\n)*?) {2}managedFields:\n(?: {2}[- ] .*\n)*/m, "$1");
