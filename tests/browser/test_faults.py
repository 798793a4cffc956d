"""The Problems card, against real faults."""

import re

import pytest
from cluster import container, token_of
from locators import assert_fits_phone, button, card, fault, faults, link
from playwright.sync_api import expect

MARKUP = "<img src=x onerror=alert(1)>"
CRASH = rf"echo 'reading {MARKUP}'; printf '\033[31mFATAL\033[0m database db refused the password\n'; exit 3"
GREEDY = "echo loading the catalogue; sleep 1; x=x; while :; do x=$x$x; done"
IDLE = "echo listening on :9090; trap exit TERM; while :; do sleep 1; done"
RBAC = "rbac.authorization.k8s.io"


def deployment(name, script, replicas=1, spec=None, **fields):
    pod = {"containers": [{**container(name, script), **fields}], "terminationGracePeriodSeconds": 0}
    template = {"metadata": {"labels": {"app": name}}, "spec": {**pod, **(spec or {})}}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}


def deploy(cluster, namespace, *manifests):
    cluster.run("create", "namespace", namespace)
    cluster.apply(*({**one, "metadata": {**one["metadata"], "namespace": namespace}} for one in manifests))


@pytest.fixture
def namespace(cluster):
    """Deploys manifests in a namespace of the test's own."""
    names = []

    def create(name, *manifests):
        names.append(name)
        deploy(cluster, name, *manifests)

    yield create
    for name in names:
        cluster.run("delete", "namespace", name)


@pytest.fixture(autouse=True)
def restarts(problems):
    # A container can restart between the reads of its status and its log.
    problems.allow(r"status of 40[04] .*/log\?")


@pytest.fixture(scope="class")
def four_faults(cluster):
    rules = [{"apiGroups": ["", "apps", "batch"], "verbs": ["get", "list", "watch"]}]
    rules[0]["resources"] = ["pods", "deployments", "statefulsets", "daemonsets", "jobs"]
    named = {"apiVersion": f"{RBAC}/v1", "metadata": {"name": "viewer"}}
    deploy(
        cluster,
        "broken",
        deployment("api", CRASH, replicas=2),
        deployment("catalogue", GREEDY, resources={"limits": {"memory": "16Mi"}}),
        deployment("frontend", IDLE, image="shop-frontend:7", imagePullPolicy="Never"),
        deployment("search", IDLE, resources={"requests": {"memory": "4Ti"}}),
        deployment("healthy", IDLE),
        {**named, "apiVersion": "v1", "kind": "ServiceAccount"},
        {**named, "kind": "Role", "rules": rules},
        {
            **named,
            "kind": "RoleBinding",
            "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": "viewer"},
            "subjects": [{"kind": "ServiceAccount", "name": "viewer", "namespace": "broken"}],
        },
    )
    yield
    cluster.run("delete", "namespace", "broken")


def expect_four_causes(page):
    expect(fault(page, "frontend")).to_contain_text(re.compile("Image unavailable.*shop-frontend:7"))
    expect(fault(page, "api")).to_contain_text(re.compile("Crashing.*exited with code 3"))
    expect(fault(page, "catalogue")).to_contain_text(re.compile("Out of memory.*limit of 16Mi"))
    expect(fault(page, "search")).to_contain_text(re.compile("No node fits.*Insufficient memory"))
    expect(faults(page)).to_have_count(4)
    expect(card(page, "Workloads summary")).to_contain_text("4 problems")


@pytest.mark.usefixtures("four_faults")
class TestFourFaults:
    def test_each_is_shown_once_with_its_cause(self, page, screenshot):
        page.goto("/ui/#overview?namespace=broken")
        expect_four_causes(page)
        expect(page.get_by_role("main").get_by_role("region").first).to_have_accessible_name("Problems")
        lines = fault(page, "api").get_by_label("Last log lines")
        expect(lines).to_have_text(f"reading {MARKUP}FATAL database db refused the password")
        expect(page.locator("img")).to_have_count(0)
        expect(fault(page, "catalogue").get_by_label("Last log lines")).to_have_text("loading the catalogue")
        screenshot(page, "faults")
        page.emulate_media(color_scheme="dark")
        screenshot(page, "faults-dark")

        link(fault(page, "api"), "api").click()
        expect(card(page, "Details")).to_be_visible()
        expect(faults(page)).to_have_text([re.compile("Crashing.*refused the password")])
        screenshot(page, "faults-deployment")
        link(fault(page, "api"), "Logs").click()
        expect(page.get_by_role("log")).to_contain_text("refused the password")

    def test_on_a_phone(self, phone, screenshot):
        phone.goto("/ui/#overview?namespace=broken")
        expect_four_causes(phone)
        expect(phone.get_by_label("Last log lines")).to_have_count(2)
        assert_fits_phone(phone)
        screenshot(phone, "phone-faults", full_page=True)

    def test_a_viewer_without_logs_and_events(self, page, new_page, cluster, problems, screenshot):
        problems.allow("status of 40[13]")
        # Chromium at times closes its HTTP/2 connections, and reports a change of the network.
        problems.allow("net::ERR_(NETWORK_CHANGED|CONNECTION_CLOSED)")
        token = token_of(page, "broken", "viewer")
        page = new_page(origin=cluster.endpoint())
        refused = []
        page.on("response", lambda response: response.status == 403 and refused.append(response.url))
        page.goto("/ui/#overview?namespace=broken")
        page.get_by_label("Token").fill(token)
        button(page.get_by_role("dialog"), "Sign in").click()
        expect_four_causes(page)
        expect(page.get_by_text("You do not have permission to read logs.")).to_have_count(2)
        assert len([url for url in refused if "/log?" in url]) == 1
        assert len([url for url in refused if "/events?" in url]) == 1
        screenshot(page, "faults-restricted")
        page.goto("/ui/#apis/apps/v1/namespaces/broken/deployments/api?tab=logs")
        expect(page.locator(".console").get_by_role("status")).to_contain_text("pods/log")


def test_probes_configuration_and_quota(page, namespace, screenshot):
    probe = {"tcpSocket": {"port": 8080}, "periodSeconds": 1, "failureThreshold": 2}
    secret = {"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "absent", "key": "key"}}}
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "none"}}
    namespace(
        "probes",
        deployment("unready", IDLE, readinessProbe=probe),
        deployment("killed", IDLE, livenessProbe=probe),
        deployment("keyless", IDLE, env=[secret]),
    )
    namespace("full", {**quota, "spec": {"hard": {"pods": "0"}}}, deployment("refused", IDLE))
    page.goto("/ui/#overview")
    expect(fault(page, "keyless")).to_contain_text(re.compile("Bad configuration.*absent"))
    expect(fault(page, "refused")).to_contain_text(re.compile("Cannot create pods.*quota"))
    expect(fault(page, "killed")).to_contain_text(re.compile("Failing probe.*Liveness probe failed"))
    expect(fault(page, "unready")).to_contain_text(re.compile("Readiness probe failed.*listening on :9090"))
    screenshot(page, "faults-probes")


def test_only_the_faults_on_display_are_examined(page, namespace):
    spec = {"containers": [container("app", IDLE)], "nodeSelector": {"disk": "tape"}}
    pod = {"apiVersion": "v1", "kind": "Pod", "spec": {**spec, "terminationGracePeriodSeconds": 0}}
    namespace("many", *({**pod, "metadata": {"name": f"pod-{n:02}"}} for n in range(20)))
    examined = set()
    page.on("request", lambda request: examined.update(re.findall(r"/pods/(pod-\d+)", request.url)))
    page.goto("/ui/#overview?namespace=many")
    expect(card(page, "Workloads summary")).to_contain_text("20 problems")
    expect(faults(page).filter(has_text="No node fits")).to_have_count(8)
    assert examined == {f"pod-{n:02}" for n in range(8)}
    button(page, "Next").click()
    expect(fault(page, "pod-15")).to_contain_text("No node fits")
    assert len(examined) == 16


def test_a_lost_node_is_one_fault(page, cluster, namespace, screenshot):
    on_n2 = {"nodeSelector": {"kubernetes.io/hostname": "n2"}}
    namespace("outage", deployment("db", IDLE, spec=on_n2), deployment("queue", IDLE, 2, spec=on_n2))
    for name in ("db", "queue"):
        cluster.run("rollout", "status", f"deploy/{name}", "-n", "outage")
    page.goto("/ui/#overview?namespace=outage")
    expect(card(page, "Workloads summary")).to_contain_text("Healthy")
    with cluster.frozen("n2"):
        expect(fault(page, "n2")).to_contain_text(re.compile("Node unreachable.*3 pods.*db-.*: Node n2"))
        expect(link(fault(page, "n2"), "Deployment/queue")).to_be_visible()
        expect(faults(page)).to_have_count(1)
        expect(card(page, "Workloads summary")).to_contain_text("1 problem")
        screenshot(page, "faults-node")
    expect(card(page, "Workloads summary")).to_contain_text("Healthy")


# Each case is [pods, workloads]; a pod is [name, owner, status, age in minutes, other fields].
FIND = """async ([pods, workloads]) => {
    const { findFaults } = await import("/ui/faults/find.js");
    const ago = (minutes) => new Date(Date.now() - minutes * 60_000).toISOString();
    const metadata = (name, owner, age) => {
        const [kind, ownerName] = owner.split("/");
        const ownerReferences = owner ? [{ kind, name: ownerName, uid: owner, controller: true }] : [];
        const labels = { "pod-template-hash": "abc" };
        return { name, namespace: "x", labels, ownerReferences, creationTimestamp: ago(age) };
    };
    const rows = pods.map(([name, owner, status, age, { node = "n1", restarts = 0 } = {}]) => ({
        metadata: metadata(name, owner, age), status, ready: status === "Running", node,
        restarts, restartedAt: restarts ? Date.now() : 0,
    }));
    const jobs = workloads.map(([name, owner, type, age]) => ({
        id: "jobs.batch", kind: "Job",
        object: {
            metadata: metadata(name, owner, age), spec: {},
            status: { succeeded: Number(type === "Complete"), conditions: [{ type, status: "True" }] },
        },
    }));
    return findFaults(rows, jobs, []).map(({ subject }) => `${subject.kind}/${subject.name}`);
}"""


def test_what_counts_as_a_fault(page):
    web, cron = "ReplicaSet/web-abc", "CronJob/c"
    cases = {
        "starting": ([["a", web, "ContainerCreating", 0]], [], []),
        "between two crashes": ([["a", web, "Running", 5, {"restarts": 4}]], [], ["Deployment/web"]),
        "after a reboot": ([["a", web, "Running", 9000, {"restarts": 4}]], [], []),
        "evicted and replaced": ([["a", web, "Evicted", 60], ["b", web, "Running", 50]], [], []),
        "a blocked replacement": (
            [["a", web, "NodeLost", 60], ["b", web, "Pending", 1, {"node": ""}]],
            [],
            ["Node/n1"],
        ),
        "a crash beside an outage": (
            [["a", web, "NodeLost", 60], ["b", web, "CrashLoopBackOff", 9, {"node": "n2"}]],
            [],
            ["Node/n1", "Deployment/web"],
        ),
        "a retried Job": ([["a", "Job/j", "Error", 2]], [["j", "", "Complete", 2]], []),
        "two failed runs": ([], [["j1", cron, "Failed", 9], ["j2", cron, "Failed", 5]], [cron]),
        "a later success": ([], [["j1", cron, "Failed", 9], ["j2", cron, "Complete", 5]], []),
    }
    page.goto("/ui/#resources")
    found = {name: page.evaluate(FIND, [pods, jobs]) for name, (pods, jobs, _) in cases.items()}
    assert found == {name: expected for name, (_, _, expected) in cases.items()}
