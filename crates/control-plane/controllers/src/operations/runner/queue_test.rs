use super::*;

/// `name` is a letter for the namespace and a digit for the PVC.
fn ticket(type_: Type, name: &str, node: Option<&str>) -> Ticket {
    Ticket {
        uid: name.to_owned(),
        namespace: name[..1].to_owned(),
        type_: Some(type_),
        created: None,
        locks: vec![name[1..2].to_owned()],
        node: node.map(str::to_owned),
    }
}

fn backups(names: &[&str], node: Option<&str>) -> Vec<Ticket> {
    names.iter().map(|name| ticket(Type::BackUpVolume, name, node)).collect()
}

fn admitted(queue: &mut Queue, waiting: Vec<Ticket>) -> Vec<String> {
    queue.admit(waiting).into_iter().filter(|(_, why)| why.is_none()).map(|(uid, _)| uid).collect()
}

#[test]
fn namespaces_take_turns_on_a_node() {
    let (queue, node) = (&mut Queue::default(), Some("n1"));
    assert_eq!(admitted(queue, backups(&["a1", "a2", "b1", "c1"], node)), ["a1", "b1"]);
    queue.leave("a1");
    assert_eq!(admitted(queue, backups(&["a2", "c1"], node)), ["c1"]);
    assert_eq!(admitted(queue, vec![ticket(Type::RestoreVolume, "b2", node)]), ["b2"]);
}

#[test]
fn backups_leave_room_for_restores() {
    let queue = &mut Queue::default();
    assert_eq!(admitted(queue, backups(&["a1", "a2", "a3"], None)), ["a1", "a2"]);
    let others = ('b'..='z').map(|name| ticket(Type::BackUpVolume, &format!("{name}1"), None));
    assert_eq!(admitted(queue, others.collect()).len(), MAX_IN_CLUSTER - 2);
    assert_eq!(admitted(queue, vec![ticket(Type::RestoreVolume, "a3", None)]), ["a3"]);
}

#[test]
fn a_restore_gets_a_lock_first() {
    let waiting =
        vec![ticket(Type::MoveVolumes, "a1", None), ticket(Type::RestoreVolume, "a1r", None)];
    assert_eq!(admitted(&mut Queue::default(), waiting), ["a1r"]);
}

#[test]
fn a_reboot_is_named_instead_of_its_lock() {
    let mut queue = Queue::default();
    queue.enter(ticket(Type::Reboot, "a1", None));
    let why = queue.obstacle(&ticket(Type::Reboot, "a1r", None));
    assert_eq!(why.as_deref(), Some("waiting for a reboot to finish"));
}
