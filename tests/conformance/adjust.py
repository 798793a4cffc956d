"""Edits an unpacked Kubernetes 1.20 tree so that its conformance tests build cheaply and fit a 1.34 server.

    adjust.py TREE

README.md gives the reason for each edit. An edit that does not find its place is an error.
"""

import re
import sys
from pathlib import Path

# Top-level functions, variables, constants and types, and those declared in a group.
DECLARATION = re.compile(r"^(?:func|var|const|type) (\w+)", re.M)
GROUP = re.compile(r"^(?:var|const|type) \($(.*?)^\)", re.M | re.S)
RECEIVER = re.compile(r"^func \((?:\w+ )?\*?(\w+)\)", re.M)
IMPORT = re.compile(r'^\t(?:(\w+) )?"(?:[^"\n]*/)?(\w+)"\n', re.M)
NOT_CODE = re.compile(r"""//[^\n]*|/\*.*?\*/|"(?:\\.|[^"\\\n])*"|`[^`]*`|'(?:\\.|[^'\\\n])+'""", re.S)


def edit(file: Path, pattern: str, replacement: str, matches: int = 1) -> None:
    text, found = re.subn(pattern, lambda _: replacement, file.read_text(), flags=re.M | re.S)
    if found != matches:
        sys.exit(f"{file}: {pattern} matches {found} times instead of {matches}")
    file.write_text(text)


def drop_unused_imports(file: Path) -> None:
    text = file.read_text()
    qualifiers = set(re.findall(r"(?<![\w.])(\w+)\.", NOT_CODE.sub('""', text)))
    file.write_text(IMPORT.sub(lambda line: line[0] if (line[1] or line[2]) in qualifiers else "", text))


def declared(code: str) -> set[str]:
    names = set(DECLARATION.findall(code))
    for group in GROUP.findall(code):
        names.update(re.findall(r"^\t(\w+)", group, re.M))
    return names - {"_", "init"}


def used(code: str) -> set[str]:
    """The names that a file uses and, as far as can be seen without a parser, does not declare locally."""
    local = re.findall(r"([\w, ]+) :=", code) + re.findall(r"^\t+(?:var|const) (\w+)", code, re.M)
    return set(re.findall(r"(?<![\w.])\w+\b(?!:)", code)) - set(re.findall(r"\w+", " ".join(local)))


def keep_only(package: Path, wanted: set[Path]) -> None:
    """Deletes the package's files but the wanted ones and those whose declarations they need."""
    code = {file: NOT_CODE.sub('""', file.read_text()) for file in package.glob("*.go")}
    others = {file for file in code if file not in wanted}
    needed = set(wanted)
    uses: set[str] = set()
    declarations: set[str] = set()
    while needed:
        for file in needed:
            uses |= used(code[file])
            declarations |= declared(code[file])
        needed = {
            file
            for file in others
            if declared(code[file]) & uses or declarations.intersection(RECEIVER.findall(code[file]))
        }
        others -= needed
    for file in others:
        file.unlink()


def shrink(tree: Path) -> None:
    e2e = tree / "test/e2e"
    edit(e2e / "e2e.go", r'^\t_ "[^"\n]*/(?:providers/\w+|client/auth)"\n', "", 7)
    (e2e / "storage/utils/ebs.go").unlink()
    services = e2e / "network/service.go"
    for test in ("should be able to change the type and ports of", "should reconcile LB health check"):
        edit(services, rf'^\tginkgo\.It\("{test}.*?^\t}}\)\n', "")
    ingresses = e2e / "network/ingress.go"
    edit(ingresses, r'^const \(.*?(?=^[^\n]*"Ingress API")', "")
    pods = e2e / "common/pods.go"
    edit(pods, r"kubelet\.MaxContainerBackOff", "(5 * time.Minute)", 7)
    for file in (services, ingresses, pods):
        drop_unused_imports(file)

    listing = (tree / "test/conformance/testdata/conformance.yaml").read_text()
    files = {tree / name for name in re.findall(r"^  file: (\S+)$", listing, re.M)}
    packages = {file.parent for file in files}
    # Other packages use the helpers in `common`.
    for package in packages - {e2e / "common"}:
        keep_only(package, {file for file in files if file.parent == package})
    main = e2e / "e2e_test.go"
    imports = "".join(f'\t_ "k8s.io/kubernetes/test/e2e/{package.name}"\n' for package in sorted(packages))
    edit(main, r'(?:^\t_ "k8s\.io/kubernetes/test/e2e/[\w/]+"\n)+', imports)
    edit(main, r'^\t"[\w./]+/e2e/generated"\n', "")
    edit(main, r"^\t\S+BindataFileSource\{.*?^\t\}\)\n", "")


def remove_skew(tree: Path) -> None:
    e2e = tree / "test/e2e"

    edit(e2e / "framework/util.go", r"len\(t\.Secrets\) > 0", "t != nil")
    wait = r'ginkgo\.By\("getting the auto-created API token"\)\n[^\n]*{account}.*?(?=^\t\t\}}\)\))'
    accounts = e2e / "auth/service_accounts.go"
    edit(accounts, wait.format(account=r"mountSA\.Name"), "return true, nil\n")
    edit(
        accounts,
        wait.format(account='"mount-test"'),
        """maps := f.ClientSet.CoreV1().ConfigMaps(f.Namespace.Name)
        published, err := maps.Get(context.TODO(), "kube-root-ca.crt", metav1.GetOptions{})
        if err == nil { rootCAContent = published.Data["ca.crt"] }
        return err == nil, nil
        """,
    )

    edit(tree / "staging/src/k8s.io/api/discovery/v1beta1/register.go", r'(?<=Version: )"v1beta1"', '"v1"')

    edit(
        tree / "pkg/controller/daemon/update.go",
        r"(?<=bytes\.Equal\()patch",
        'bytes.Replace(patch, []byte(`"creationTimestamp":null,`), nil, 1)',
    )

    kubectl = e2e / "kubectl/kubectl.go"
    edit(kubectl, r"(?<=item\+`)version\.Info[^`]*", r"v\d+\.\d+\.\d+")
    edit(kubectl, r'\{"Kube-Proxy Version:"\},', "")
    schemas = e2e / "apimachinery/crd_publish_openapi.go"
    edit(schemas, r'(?<=`unknown field ")foo', "spec.foo", 2)
    edit(schemas, r'(?<=`)missing required field "name"', "spec.bars[0].name: Required value", 2)
    edit(schemas, r"RESOURCE(?=:)", "FIELD")


if __name__ == "__main__":
    root = Path(sys.argv[1])
    remove_skew(root)
    shrink(root)
