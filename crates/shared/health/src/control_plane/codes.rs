//! The codes of findings about the masters.

use crate::model::{Code, Section, Severity};

pub static NO_QUORUM: Code = Code {
    name: "NoQuorum",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "A majority of the masters is down, damaged or out of reach, so writes fail.",
    remedy: "start the missing masters, and check the network between them; if they are \
             permanently lost, see `quorate recover --help`",
};

pub static NO_LEADER: Code = Code {
    name: "NoLeader",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "A majority of the masters responds, but none of them leads.",
    remedy: "retry in a second, then check the masters' logs",
};

pub static MASTER_DOWN: Code = Code {
    name: "MasterDown",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "A master does not respond.",
    remedy: "on its machine, check its log and that it is running",
};

pub static MASTER_NOT_SERVING: Code = Code {
    name: "MasterNotServing",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "A master responds, but is cut off from the leader, lags behind it, or cannot serve \
              a read.",
    remedy: "see its log",
};

pub static MASTER_LINK_DOWN: Code = Code {
    name: "MasterLinkDown",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "A master cannot reach another one that is running.",
    remedy: "if this lasts, check the network and firewalls",
};

pub static CONTROLLERS_NOT_RUNNING: Code = Code {
    name: "ControllersNotRunning",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "The leader has not started its controllers and scheduler.",
    remedy: "retry shortly",
};

pub static SPLIT_CLUSTER: Code = Code {
    name: "SplitCluster",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "Masters of two clusters respond under one cluster ID.",
    remedy: "stop the master that has lost its data (docs/operations.md, \"A master is lost\")",
};

pub static MASTER_DAMAGED: Code = Code {
    name: "MasterDamaged",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "A master's data is corrupt, incomplete or different from the others' (alarm \
              CORRUPT).",
    remedy: "it repairs itself from the other masters; if it cannot, the finding says why",
};

pub static DATA_NOT_CONFIRMED: Code = Code {
    name: "DataNotConfirmed",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "The leader's comparison of the masters' data has reached no agreement.",
    remedy: "bring all masters up, and see the leader's log",
};

pub static STORE_FULL: Code = Code {
    name: "StoreFull",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "The store has reached its quota, or a master's disk is full (alarm NOSPACE).",
    remedy: "delete objects and run `quorate compact`, free disk space on it, or raise \
             --size-budget-mb on all masters",
};

pub static DISK_STALLED: Code = Code {
    name: "DiskStalled",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "A write to a master's disk does not return (alarm DISK_STALLED).",
    remedy: "check the disk and `dmesg` on its machine; it recovers by itself once writes return",
};

pub static DISK_NEARLY_FULL: Code = Code {
    name: "DiskNearlyFull",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "A master's disk is nearly full (alarm DISK_LOW). It gets no vote, and goes offline \
              once the quorum can do without it.",
    remedy: "free disk space on its machine",
};

pub static VOTE_WITHHELD: Code = Code {
    name: "VoteWithheld",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "A master refuses its vote, because an election could lose writes that another \
              master has.",
    remedy: "the finding names that master, and the command that ends this state",
};

pub static CLOCK_SKEW: Code = Code {
    name: "ClockSkew",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "A master's clock disagrees with the majority's (alarm CLOCK_SKEW).",
    remedy: "correct it, and check time synchronisation with `timedatectl` on its machine",
};

pub static MASTER_ALARM: Code = Code {
    name: "MasterAlarm",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "A master of a later release has raised an alarm that has no code in this one.",
    remedy: "see its log",
};

pub static API_ADDRESS_DOWN: Code = Code {
    name: "ApiAddressDown",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "No master responds at the API address.",
    remedy: "it needs a healthy master with --api-address and a ready agent, on a network that \
             honours ARP: see `quorate describe service quorate-api -n kube-system`",
};

pub static CLUSTER_NOT_OBSERVED: Code = Code {
    name: "ClusterNotObserved",
    section: Section::Cluster,
    severity: Severity::Unknown,
    meaning: "The state of the masters or the nodes could not be observed.",
    remedy: "run `quorate status` as an administrator; if this lasts, see the masters' logs",
};

pub static MASTER_REPAIRED: Code = Code {
    name: "MasterRepaired",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "A master has repaired its data in the last 24 hours.",
    remedy: "check the disk and `dmesg`",
};

pub static POSSIBLE_DATA_LOSS: Code = Code {
    name: "PossibleDataLoss",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "In the last 24 hours, a master has continued without the end of its log, of which \
              no other master had a copy.",
    remedy: "check the disk, and repeat the last changes if they are missing",
};

pub static SCRUB_FAILING: Code = Code {
    name: "ScrubFailing",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "A master could not check its files for damage.",
    remedy: "check its log and its disk",
};

pub static STORE_NEARLY_FULL: Code = Code {
    name: "StoreNearlyFull",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "A master's store takes more than 80% of its quota.",
    remedy: "delete objects and run `quorate compact`, or raise --size-budget-mb on all masters",
};

pub static CERTIFICATE_EXPIRING: Code = Code {
    name: "CertificateExpiring",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "A certificate of a master, node or user has less left than both 30 days and a \
              quarter of its lifetime.",
    remedy: "for a master or node, see its log for why it is not renewed; for a user, run \
             `quorate user add`",
};

pub static CA_EXPIRING: Code = Code {
    name: "CaExpiring",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "The cluster CA has less left than both 180 days and a quarter of its lifetime.",
    remedy: "run `quorate ca rotate`",
};

pub static CERTIFICATE_EXPIRES_TODAY: Code = Code {
    name: "CertificateExpiresToday",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "The expiring CA, or an expiring certificate of a master or node, has less than a \
              day left.",
    remedy: "renew it now: connections fail once it has expired",
};

pub static CERTIFICATE_FILE_PROBLEM: Code = Code {
    name: "CertificateFileProblem",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "A master cannot use or renew a file in its TLS directory.",
    remedy: "correct the file that the finding names",
};

pub static BACKUP_FAILING: Code = Code {
    name: "BackupFailing",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "A master's last backup has failed.",
    remedy: "correct the cause, then run `quorate backup now`",
};

pub static BACKUP_UPLOAD_FAILING: Code = Code {
    name: "BackupUploadFailing",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "The leader's last upload of a backup has failed, or a follower cannot list the bucket.",
    remedy: "check the bucket and its credentials, then run `quorate backup now`",
};

pub static BACKUP_UPLOAD_OVERDUE: Code = Code {
    name: "BackupUploadOverdue",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "The newest uploaded backup is older than two intervals and 15 minutes.",
    remedy: "run `quorate backup now`, and check the leader's log",
};

pub static BACKUP_OVERDUE: Code = Code {
    name: "BackupOverdue",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "A master's scheduled backup is more than 15 minutes late.",
    remedy: "run `quorate backup now`, and check its log and its clock",
};

pub static ENCRYPTION_UNFINISHED: Code = Code {
    name: "EncryptionUnfinished",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "Not every stored copy of the Secrets is encrypted with the active key.",
    remedy: "unless it is still running, run `quorate encryption enable`",
};

pub static ENCRYPTION_KEY_MISSING: Code = Code {
    name: "EncryptionKeyMissing",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "A master cannot load the active encryption key, so it could not restart.",
    remedy: "put the key back, from another master or your own copy",
};

pub static FLAGS_DIFFER: Code = Code {
    name: "FlagsDiffer",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "A flag that must be the same on all masters is not.",
    remedy: "set the same value on all",
};

pub static FLAG_IGNORED: Code = Code {
    name: "FlagIgnored",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "A master does not act on a flag, because the cluster has another value.",
    remedy: "correct the flag",
};

pub static NOTIFICATION_FAILING: Code = Code {
    name: "NotificationFailing",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "A receiver of notifications fails or does not respond.",
    remedy: "check the receiver, then run `quorate notify test`",
};

pub static OBJECT_UNREADABLE: Code = Code {
    name: "ObjectUnreadable",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "A stored object cannot be decoded, so its health is not known.",
    remedy: "replace or delete the object",
};

pub static NO_TOLERANCE: Code = Code {
    name: "NoTolerance",
    section: Section::Cluster,
    severity: Severity::Info,
    meaning: "The cluster has fewer than three voting masters.",
    remedy: "join masters until there are three",
};

pub static BACKUPS_ONLY_ON_MASTERS: Code = Code {
    name: "BackupsOnlyOnMasters",
    section: Section::Cluster,
    severity: Severity::Info,
    meaning: "No master uploads its backups.",
    remedy: "give the masters --backup-url (docs/backup.md, \"S3\")",
};

pub static MASTER_WITHOUT_AGENT: Code = Code {
    name: "MasterWithoutAgent",
    section: Section::Cluster,
    severity: Severity::Info,
    meaning: "A master cannot hold the API address, because its machine runs no agent.",
    remedy: "keep at least two masters with an agent",
};

pub static CA_ROTATION_UNFINISHED: Code = Code {
    name: "CaRotationUnfinished",
    section: Section::Cluster,
    severity: Severity::Info,
    meaning: "A CA rotation is in progress.",
    remedy: "see `quorate ca status`, then run `quorate ca finish`",
};

pub static BINARY_REPLACED: Code = Code {
    name: "BinaryReplaced",
    section: Section::Cluster,
    severity: Severity::Info,
    meaning: "A master or an agent still runs a binary that has been replaced on disk, as by a \
              package upgrade.",
    remedy: "install the same release on all machines, and run `quorate upgrade apply`",
};

pub static RELEASES_DIFFER: Code = Code {
    name: "ReleasesDiffer",
    section: Section::Cluster,
    severity: Severity::Info,
    meaning: "The masters run different releases.",
    remedy: "finish the upgrade",
};

pub static UPGRADE_NOT_FINALIZED: Code = Code {
    name: "UpgradeNotFinalized",
    section: Section::Cluster,
    severity: Severity::Info,
    meaning: "All masters support a newer cluster version.",
    remedy: "run `quorate upgrade finalize` once you no longer need to roll back to the old \
             release",
};

pub static MIGRATION_BACKUP_KEPT: Code = Code {
    name: "MigrationBackupKept",
    section: Section::Cluster,
    severity: Severity::Info,
    meaning: "A master keeps the backup that it made before it migrated the cluster. Only that file \
              leads back to the earlier release.",
    remedy: "delete the file once you no longer need it",
};

pub static STANDBY_DOWN: Code = Code {
    name: "StandbyDown",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "A standby does not respond, so it cannot replace a voter. A lost voter is a standby \
              while another has its vote.",
    remedy: "on its machine, check its log and that it is running; if the machine is gone, run \
             `quorate members remove NAME`, and join another with the flags that it had",
};

pub static MASTER_REMOVED: Code = Code {
    name: "MasterRemoved",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "Autopilot has removed a lost master, and no other has joined in its place.",
    remedy: "join another master, or accept the smaller cluster with `quorate members remove NAME`",
};

pub static MEMBERSHIP_CHANGE: Code = Code {
    name: "MembershipChange",
    section: Section::Cluster,
    severity: Severity::Info,
    meaning: "The leader is changing who votes, leads or is a member, or waits before it does.",
    remedy: "none, unless the finding names an obstacle (docs/reference/zones.md)",
};

pub static ZONE_DOWN: Code = Code {
    name: "ZoneDown",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "A zone has two or more nodes, and none of them is Ready.",
    remedy: "check the zone's power, and its network to the masters",
};

pub static ZONE_HOLDS_QUORUM: Code = Code {
    name: "ZoneHoldsQuorum",
    section: Section::Cluster,
    severity: Severity::Info,
    meaning: "The cluster spans zones, but one of them has at least half of the voters.",
    remedy: "run masters in three zones; a standby gets a vote once it is stable, if that spreads the \
             votes (docs/reference/zones.md)",
};

pub static ALL: &[&Code] = &[
    &NO_QUORUM,
    &NO_LEADER,
    &MASTER_DOWN,
    &MASTER_NOT_SERVING,
    &MASTER_LINK_DOWN,
    &CONTROLLERS_NOT_RUNNING,
    &SPLIT_CLUSTER,
    &MASTER_DAMAGED,
    &DATA_NOT_CONFIRMED,
    &STORE_FULL,
    &DISK_STALLED,
    &DISK_NEARLY_FULL,
    &VOTE_WITHHELD,
    &CLOCK_SKEW,
    &MASTER_ALARM,
    &API_ADDRESS_DOWN,
    &ZONE_DOWN,
    &CLUSTER_NOT_OBSERVED,
    &STANDBY_DOWN,
    &MASTER_REMOVED,
    &MASTER_REPAIRED,
    &POSSIBLE_DATA_LOSS,
    &SCRUB_FAILING,
    &STORE_NEARLY_FULL,
    &CERTIFICATE_EXPIRING,
    &CA_EXPIRING,
    &CERTIFICATE_EXPIRES_TODAY,
    &CERTIFICATE_FILE_PROBLEM,
    &BACKUP_FAILING,
    &BACKUP_UPLOAD_FAILING,
    &BACKUP_UPLOAD_OVERDUE,
    &BACKUP_OVERDUE,
    &ENCRYPTION_UNFINISHED,
    &ENCRYPTION_KEY_MISSING,
    &FLAGS_DIFFER,
    &FLAG_IGNORED,
    &NOTIFICATION_FAILING,
    &OBJECT_UNREADABLE,
    &NO_TOLERANCE,
    &ZONE_HOLDS_QUORUM,
    &MEMBERSHIP_CHANGE,
    &BACKUPS_ONLY_ON_MASTERS,
    &MASTER_WITHOUT_AGENT,
    &CA_ROTATION_UNFINISHED,
    &BINARY_REPLACED,
    &RELEASES_DIFFER,
    &UPGRADE_NOT_FINALIZED,
    &MIGRATION_BACKUP_KEPT,
];
