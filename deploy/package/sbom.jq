# Turns lines of "NAME vVERSION: LICENCE" into a CycloneDX bill of materials.
{
  bomFormat: "CycloneDX",
  specVersion: "1.5",
  version: 1,
  metadata: {component: {type: "application", name: "quorate", version: $version, licenses: [{expression: "Apache-2.0"}]}},
  components: [
    inputs
    | capture("^(?<name>\\S+) v(?<version>\\S+): (?<licence>.*)$") // error("not a crate: \(.)")
    | {
        type: "library",
        name,
        version,
        purl: "pkg:cargo/\(.name)@\(.version | @uri)",
        # Older crates write "MIT/Apache-2.0". A manifest that only names a licence file has no expression.
        licenses: [.licence | select(. != "") | {expression: gsub(" */ *"; " OR ")}]
      }
  ]
}
