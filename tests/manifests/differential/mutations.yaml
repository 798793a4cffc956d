# Replacements for a field, by operation and by the field's JSON type. Each field is also removed,
# each scalar is altered slightly, and each list entry is duplicated.
create:
  string: ["", "Bad_Name!", "../x", 7, "a123456789b123456789c123456789d123456789e123456789f123456789g123456789"]
  number: [0, -1, 70000, 2147483648, "one"]
  boolean: ["yes"]
  list: [[], {}]
  map: [{}, "text"]
update:
  string: [""]
  number: [-1]
  boolean: []
  list: []
  map: []
