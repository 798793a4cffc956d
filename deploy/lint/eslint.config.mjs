// ESLint's own rules that find mistakes. Undefined names are left to the type checker.
const rules = [
  "array-callback-return", "eqeqeq", "for-direction", "no-async-promise-executor", "no-cond-assign",
  "no-const-assign", "no-constant-binary-expression", "no-constant-condition", "no-debugger",
  "no-dupe-else-if", "no-dupe-keys", "no-duplicate-case", "no-empty", "no-eval", "no-fallthrough",
  "no-implied-eval", "no-import-assign", "no-invalid-regexp", "no-new-func", "no-redeclare",
  "no-self-assign", "no-unreachable", "no-unsafe-finally", "no-unsafe-optional-chaining",
  "no-unused-vars", "no-useless-escape", "no-var", "prefer-const", "use-isnan", "valid-typeof",
];

export default [{ rules: Object.fromEntries(rules.map((rule) => [rule, "error"])) }];
