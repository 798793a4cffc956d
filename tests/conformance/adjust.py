"""Edits an unpacked Kubernetes 1.20 tree so that its end-to-end tests build cheaply and fit a 1.34 server.

    adjust.py TREE

README.md gives the reason for each edit. An edit that does not find its place is an error.
"""

import re
import sys
from pathlib import Path

IMPORT = re.compile(r'^\t(?:(\w+) )?"(?:[^"\n]*/)?(\w+)"\n', re.M)
NOT_CODE = re.compile(r"""//[^\n]*|/\*.*?\*/|"(?:\\.|[^"\\\n])*"|`[^`]*`|'(?:\\.|[^'\\\n])+'""", re.S)

# The packages that are built, each with the files that are not: all their tests need a cloud, SSH or a GPU.
PACKAGES = {
    "apimachinery": "etcd_failure",
    "apps": "daemon_restart network_partition",
    "auth": "metadata_concealment",
    "common": "",
    "instrumentation": "",
    "kubectl": "",
    "network": "firewall ingress_scale network_tiers",
    "node": "crictl node_problem_detector recreate_node ssh",
    "scheduling": "nvidia-gpus ubernetes_lite ubernetes_lite_volumes",
}
# The other files of `storage` need those too, or privileged drivers and file servers.
LOCAL_STORAGE = """empty_dir_wrapper ephemeral_volume host_path_type in_tree_volumes persistent_volumes-local
    pv_protection pvc_protection subpath volumes"""


def edit(file: Path, pattern: str, replacement: str, matches: int = 1) -> None:
    text, found = re.subn(pattern, lambda _: replacement, file.read_text(), flags=re.M | re.S)
    if found != matches:
        sys.exit(f"{file}: {pattern} matches {found} times instead of {matches}")
    file.write_text(text)


def drop_unused_imports(file: Path) -> None:
    text = file.read_text()
    qualifiers = set(re.findall(r"(?<![\w.])(\w+)\.", NOT_CODE.sub('""', text)))
    file.write_text(IMPORT.sub(lambda line: line[0] if (line[1] or line[2]) in qualifiers else "", text))


def keep_local_drivers(storage: Path) -> None:
    for name in ("csi.go", "csi_objects.go"):
        (storage / "drivers" / name).unlink()
    drivers = storage / "drivers/in_tree.go"
    edit(drivers, r"^type nfsDriver .*?(?=^type hostPathDriver )", "")
    edit(drivers, r"^type cinderDriver .*?(?=^type localDriver )", "")
    edit(drivers, r"^func cleanUpVolumeServer\(.*", "")
    # A parameter has this import's name.
    edit(drivers, r'^\te2evolume "[^\n]*\n', "")
    drop_unused_imports(drivers)
    tests = storage / "in_tree_volumes.go"
    edit(tests, r"^\tdrivers\.Init(?!HostPath|Emptydir|[^\n]*Directory(?:Link)?\))[^\n]*\n", "", 17)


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

    for package, unbuilt in PACKAGES.items():
        for name in unbuilt.split():
            (e2e / package / f"{name}.go").unlink()
    for file in (e2e / "storage").glob("*.go"):
        if file.stem not in LOCAL_STORAGE.split():
            file.unlink()
    keep_local_drivers(e2e / "storage")
    edit(e2e / "instrumentation/imports.go", r'^\t_ "[^\n]*\n', "", 2)
    locations = tree / "vendor/github.com/onsi/ginkgo/internal/codelocation/code_location.go"
    edit(locations, r'(?=^\t"regexp")', '\t"flag"\n')
    early = "\tif !flag.Parsed() { return types.CodeLocation{FileName: file, LineNumber: line} }\n"
    edit(locations, r"(?=^\tstackTrace := )", early)
    main = e2e / "e2e_test.go"
    imports = "".join(f'\t_ "k8s.io/kubernetes/test/e2e/{package}"\n' for package in [*PACKAGES, "storage"])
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

    edit(e2e / "auth/node_authn.go", r"framework\.ExpectNotEqual\(len\(sa\.Secrets\), 0\)", "_ = sa")
    authorizer = e2e / "auth/node_authz.go"
    edit(
        authorizer,
        r"sa, err := [^\n]*\n[^\n]*len\(sa\.Secrets\)[^\n]*",
        """secret, err := f.ClientSet.CoreV1().Secrets(ns).Create(context.TODO(),
        &v1.Secret{ObjectMeta: metav1.ObjectMeta{Name: saName}}, metav1.CreateOptions{})""",
    )
    edit(authorizer, r"sa\.Secrets\[0\]", "secret")

    for group in ("batch", "discovery", "flowcontrol", "policy"):
        edit(tree / f"staging/src/k8s.io/api/{group}/v1beta1/register.go", r'(?<=Version: )"v1beta1"', '"v1"')
    for name in ("apps/types.go", "apimachinery/garbage_collector.go"):
        edit(e2e / name, r'(?<=Version: )"v1beta1"', '"v1"')
    edit(e2e / "testing-manifests/kubectl/busybox-cronjob.yaml.in", "v1beta1", "v1")
    edit(e2e / "scheduling/predicates.go", "NodeV1beta1", "NodeV1")
    edit(e2e / "framework/node/runtimeclass.go", "return handler", 'return "runc"')

    edit(
        tree / "pkg/controller/daemon/update.go",
        r"(?<=bytes\.Equal\()patch",
        'bytes.Replace(patch, []byte(`"creationTimestamp":null,`), nil, 1)',
    )
    edit(e2e / "apps/job.go", r"(?<=activeDeadlineSeconds\+10)", "+v1.DefaultTerminationGracePeriodSeconds")
    validator = tree / "test/images/agnhost/openidmetadata/openidmetadata.go"
    edit(validator, r"(?<=ClientID: audience)", ', SupportedSigningAlgs: []string{"ES256"}')

    kubectl = e2e / "kubectl/kubectl.go"
    edit(kubectl, r"(?<=item\+`)version\.Info[^`]*", r"v\d+\.\d+\.\d+")
    edit(kubectl, r'\{"Kube-Proxy Version:"\},', "")
    schemas = e2e / "apimachinery/crd_publish_openapi.go"
    edit(schemas, r'(?<=`unknown field ")foo', "spec.foo", 2)
    edit(schemas, r'(?<=`)missing required field "name"', "spec.bars[0].name: Required value", 2)
    edit(schemas, r"RESOURCE(?=:)", "FIELD")


def drop_privileges(e2e: Path) -> None:
    edit(e2e / "common/host_path.go", r"(?<=privileged := )[^\n]*", "false", 2)
    edit(e2e / "framework/job/fixtures.go", r"(?<=privileged := )[^\n]*", "false")
    drop_unused_imports(e2e / "framework/job/fixtures.go")
    edit(e2e / "framework/volume/fixtures.go", r"(?<=privileged := )true", "false")
    edit(e2e / "storage/drivers/in_tree.go", r"(?<=privileged := )true", "false")
    edit(e2e / "storage/testsuites/subpath.go", r"(?<=l\.resource\.VolSource, )true", "false")
    helper = e2e / "storage/utils/host_exec.go"
    edit(helper, r'(?<=Path: )"/(?:rootfs)?"', '"/tmp"', 2)
    edit(helper, r"(?<=ReadOnly:  )true|(?<=\}\()true", "false", 2)
    edit(helper, r'"nsenter",.*?"--",', "")


def fit_lab(e2e: Path) -> None:
    networking = e2e / "network/networking.go"
    edit(networking, r"^\tginkgo\.BeforeEach\(.*?^\t\}\)\n", "")
    edit(networking, r'^\tginkgo\.It\("should provide Internet connection.*?^\t\}\)\n', "", 2)
    drop_unused_imports(networking)
    edit(e2e / "framework/node/wait.go", r'^\tregexp\.MustCompile\("\.\*[\w-]+\.\*"\),\n', "", 3)
    edit(e2e / "kubectl/kubectl.go", r'(?<=")printenv ', "echo $", 2)
    host_paths = e2e / "storage/host_path_type.go"
    edit(host_paths, r'"reason": +events\.FailedMountVolume,', "")
    edit(host_paths, '"hostPath type check failed"', "hostDir")
    drop_unused_imports(host_paths)


if __name__ == "__main__":
    root = Path(sys.argv[1])
    remove_skew(root)
    drop_privileges(root / "test/e2e")
    fit_lab(root / "test/e2e")
    shrink(root)
