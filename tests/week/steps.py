"""The steps. Each works whether the service runs or not, and tells the model of an announced loss."""

from __future__ import annotations

import contextlib
import secrets
import time
from collections.abc import Callable, Iterator

from cluster import ADMIN
from database import read_rows
from lab import TIMEOUT, CommandFailed, Failure, address, each, eventually, expect
from model import require
from service import DIRECTORY, IMAGE, PROJECT, SNAPSHOT, Service

# How long the database takes to stop where a successor could overtake it.
SLOW_STOP_SECONDS = 6
# Less than the eviction thresholds, and more than a master needs.
NEARLY_FULL_BYTES = 400 << 20
FULL_SECONDS = 5
BROKEN = {"image": IMAGE, "command": ["false"], "healthcheck": {"test": ["CMD", "false"], "interval": "1s"}}

Step = Callable[[Service], None]
STEPS: dict[str, Step] = {}


def step(function: Step) -> Step:
    STEPS[function.__name__.replace("_", "-")] = function
    return function


def refusable(service: Service) -> contextlib.AbstractContextManager[None]:
    """For commands that read the volume, and so may fail once it is destroyed."""
    return contextlib.suppress(CommandFailed) if service.model.destroyed else contextlib.nullcontext()


@step
def deploy(service: Service) -> None:
    service.version += 1
    service.up()


@step
def stop(service: Service) -> None:
    if service.state != "down":
        service.compose("stop")
        service.state = "stop"


@step
def down(service: Service) -> None:
    service.compose("down")
    service.state = "down"


@step
def start(service: Service) -> None:
    if service.state == "down":
        service.up()
    else:
        service.launch("start")


def ensure_serving(service: Service) -> None:
    if service.state != "up":
        start(service)
        service.check()


@step
def change_password(service: Service) -> None:
    ensure_serving(service)
    old = service.password
    service.set_password(secrets.token_hex(8))
    service.up()
    service.check_password(refused=old)


@step
def fail_password_deploy(service: Service) -> None:
    """Another service fails. The database's goes back, and the operator sets the old password again."""
    # After a restore, the cluster may have an older password than the file.
    service.up()
    service.check()
    old, new = service.password, secrets.token_hex(8)
    service.set_password(new)
    broken = {**BROKEN, "depends_on": [service.name]}
    try:
        service.compose(f"up --wait-timeout {TIMEOUT // 2}s", {"web": broken})
    except CommandFailed as error:
        expect(f"{service.name} updated" in str(error), f"the deploy failed too early: {error}")
    else:
        raise Failure("the deploy of a broken service succeeded")
    service.check()
    service.set_password(old)
    service.check_password(refused=new)


@step
def read_logs(service: Service) -> None:
    """Of a pod that a deploy has replaced."""
    ensure_serving(service)
    marker = secrets.token_hex(8)
    service.psql(f"SET log_statement = 'all';\nSELECT '{marker}';")
    deploy(service)
    service.check()

    def logged_once() -> None:
        count = service.compose("logs --since 1h").count(marker)
        expect(count == 1, f"it is printed {count} times")

    eventually("the replaced pod's line", logged_once)


@step
def rename(service: Service) -> None:
    service.name = "db2" if service.name == "db" else "db"
    service.writer.linger(SLOW_STOP_SECONDS)
    service.up()


@step
def delete_pod(service: Service) -> None:
    service.writer.linger(SLOW_STOP_SECONDS)
    for pod in service.pods():
        service.quorate(f"delete pod {pod['metadata']['name']}")


@step
def delete_namespace(service: Service) -> None:
    """That deletes a named volume, so the operator restores it. A directory stays on its node."""
    if service.bind_mount and service.model.destroyed:
        ensure_serving(service)
    node = service.node()
    service.cluster.quorate(f"delete namespace {PROJECT}")
    if service.bind_mount:
        service.up(f"--data-node {service.name}={node}")
        return
    service.cluster.quorate(f"create namespace {PROJECT}")
    service.restore()
    service.model.restored()
    service.up()


@step
def reinitialise(service: Service) -> None:
    """The operator deletes the data, and regrets it once the newest backup is of an empty database."""
    ensure_serving(service)
    service.model.backup = service.back_up_volume()
    service.compose("down -v")
    if service.bind_mount:
        each(lambda node: service.lab.sh(node, f"rm -rf {DIRECTORY}/pgdata"), service.cluster.nodes)
        service.quorate(f"delete pvc {service.pvc}")
    service.up()
    eventually("the new database", lambda: read_rows(service.host()))
    service.back_up_volume()
    restore_volume(service)


@step
def drain(service: Service) -> None:
    node = service.node()
    service.cluster.quorate(f"drain {node} --ignore-daemonsets")
    service.cluster.quorate(f"uncordon {node}")


@step
def back_up(service: Service) -> None:
    with refusable(service):
        service.model.backup = service.back_up_volume()
    service.back_up_cluster()


@step
def redirect_backups(service: Service) -> None:
    service.enable_backups()
    back_up(service)


@step
def move(service: Service) -> None:
    if service.bind_mount and (service.model.destroyed or service.awaits_start):
        ensure_serving(service)
    nodes, source = service.cluster.nodes, service.node()
    target = nodes[nodes.index(source) - 1]
    if not service.bind_mount:
        with refusable(service):
            service.quorate(f"volume move {service.pvc} --to {target}")
        return
    # As in docs/reference/compose.md, which leaves a stale copy behind.
    down(service)
    service.lab.sh(source, f"rsync -aI --delete {DIRECTORY}/pgdata /srv/shared/")
    service.lab.sh(target, f"rsync -aI --delete /srv/shared/pgdata {DIRECTORY}/; sync -f {DIRECTORY}")
    service.up(f"--data-node {service.name}={target}")


@step
def restore_volume(service: Service) -> None:
    service.restore()
    service.model.restored()


@step
def undo_restore(service: Service) -> None:
    ensure_serving(service)
    before = service.model.rows()
    restore_volume(service)
    service.check()
    service.restore(f"volume restore -n {PROJECT} {service.pvc} --undo")
    service.model.return_to(before)


@step
def restore_in_place(service: Service) -> None:
    """Returns to the objects of the last backup. No row may go with them."""
    service.cluster.quorate(f"restore {SNAPSHOT} --yes")
    service.adopt_restored_state()
    if service.state == "up":
        service.check()
        service.quorate(f"rollout status deployment/{service.name}")


@step
def prune(service: Service) -> None:
    node, volume = service.locate(service.pvc)
    # Docker 23 and later prune named volumes only with the second command, which earlier ones refuse.
    script = "docker system prune --force --volumes; docker volume prune --force --all 2>/dev/null || true"
    if volume in service.lab.sh(node, script).split() and not service.bind_mount:
        service.model.destroyed = True


def has_taint(service: Service, node: str, name: str) -> bool:
    taints = service.get(f"node {node}")["spec"].get("taints", [])
    return any(taint["key"] == f"node.kubernetes.io/{name}" for taint in taints)


@contextlib.contextmanager
def filled(service: Service, node: str, free: int) -> Iterator[None]:
    available = int(service.lab.sh(node, "df --block-size 1 --output=avail /").split()[1])
    # Others write too, so the last bytes may be gone already.
    service.lab.sh(node, f"fallocate --length {available - free} /filler || test -s /filler")
    yield
    # Without the restart, the pressure lasts for another five minutes.
    service.lab.sh(node, "rm /filler; sync /; systemctl restart quorate-agent")
    eventually("disk space", lambda: expect(not has_taint(service, node, "disk-pressure"), "tainted"))
    service.cluster.wait_healthy()


@step
def fill_disk(service: Service) -> None:
    with filled(service, service.node(), 0):
        time.sleep(FULL_SECONDS)


@step
def fill_disk_and_rescue(service: Service) -> None:
    node = service.node()
    with filled(service, node, NEARLY_FULL_BYTES):
        eventually("disk pressure", lambda: expect(has_taint(service, node, "disk-pressure"), "no taint"))
        with refusable(service):
            service.model.backup = service.back_up_volume()
            if not service.model.destroyed:
                move(service)


@step
def replace_disk(service: Service) -> None:
    """The disk with Docker's and the project's directories; Quorate's own stay."""
    node = service.node()
    service.lab.sh(node, "systemctl stop docker.socket docker; systemctl stop quorate-agent")
    service.lab.sh(node, f"mkdir /old; mv /var/lib/docker/* /old; rm -rf {DIRECTORY}")
    service.model.destroyed = True
    service.lab.run("shutdown", node)
    service.lab.run("boot", node)
    service.lab.sh(node, "rm -r /old")
    service.cluster.wait_for_agent(node)
    service.cluster.wait_healthy()


@step
def replace_machine(service: Service) -> None:
    """All its disks. For a single master that would be a rebuild, so the other machine's go instead."""
    cluster, home = service.cluster, service.node()
    node = cluster.nodes[1] if cluster.masters == [home] else home
    service.lab.run("erase", node)
    service.model.destroyed |= node == home
    cluster.boot_new(node)
    # `join` replaces no machine that still counts as alive.
    eventually("the loss to show", lambda: expect(has_taint(service, node, "unreachable"), "no taint"))
    if node not in cluster.masters:
        cluster.quorate(f"delete node {node}")
    cluster.join(node)
    cluster.wait_healthy()


@step
def reboot(service: Service) -> None:
    cluster = service.cluster

    def boot_ids() -> set[str]:
        return {service.lab.sh(node, "cat /proc/sys/kernel/random/boot_id") for node in cluster.nodes}

    # The command refuses a cluster that still recovers from the previous step.
    cluster.wait_healthy()
    before = boot_ids()
    cluster.workstation("quorate reboot --all --yes", timeout=TIMEOUT * len(cluster.nodes))
    expect(before.isdisjoint(boot_ids()), "a machine was not rebooted")
    cluster.wait_healthy()


def power_on(service: Service, machines: list[str]) -> None:
    each(lambda machine: service.lab.run("boot", machine), machines)
    for machine in machines:
        service.cluster.wait_for_agent(machine)
    service.cluster.wait_healthy()


def cut_power(service: Service, machines: list[str]) -> None:
    each(lambda machine: service.lab.run("power-cut", machine), machines)
    power_on(service, machines)


@step
def power_cut(service: Service) -> None:
    cut_power(service, [service.node()])


@step
def power_cut_all(service: Service) -> None:
    cut_power(service, service.cluster.nodes)


@step
def return_alone(service: Service) -> None:
    """All machines lose power, and the data's node serves before any quorum is back."""
    ensure_serving(service)
    if service.cluster.masters == [service.node()]:
        move(service)
        service.check()
    nodes, home = service.cluster.nodes, service.node()
    # Docker does not sync a new container's files, and only they have its password.
    service.lab.sh(home, "sync -f /")
    each(lambda machine: service.lab.run("power-cut", machine), nodes)
    service.lab.run("boot", home)
    expected = service.model.rows()
    found = eventually("the database without masters", lambda: read_rows(address(home)))
    require(expected, found, "the database without masters")
    power_on(service, [node for node in nodes if node != home])


def rebuild_on(service: Service, machines: list[str]) -> None:
    """From the last backups, however old. The operator pushes no image."""
    cluster, lost = service.cluster, service.cluster.nodes
    each(lambda machine: service.lab.run("erase", machine), lost)
    service.model.restored()
    cluster.members = {new: cluster.members[old].replace(old, new) for old, new in zip(lost, machines)}
    key = f"{ADMIN}/pki/encryption.key"
    cluster.install(f"--from-snapshot {service.backup_url} --encryption-key-file {key} --restore-volumes")
    if machines != lost:
        cluster.quorate(f"delete node {' '.join(lost)}")
    service.adopt_restored_state()
    service.check()
    cluster.wait_healthy()
    service.back_up_cluster()


@step
def rebuild(service: Service) -> None:
    rebuild_on(service, service.cluster.nodes)


@step
def rebuild_elsewhere(service: Service) -> None:
    nodes = service.cluster.nodes
    rebuild_on(service, (["m4", "m5", "m6"] if "m1" in nodes else ["m1", "m2", "m3"])[: len(nodes)])
