//! The codes of findings about the masters.

use crate::model::define_codes;

define_codes! {
    Cluster;

    NO_QUORUM("NoQuorum", Critical) {
        meaning: "A majority of the masters is down, damaged or out of reach, so writes fail.",
        remedy: "start the missing masters, and check the network between them; if they are \
                 permanently lost, see `quorate recover --help`",
    }

    NO_LEADER("NoLeader", Critical) {
        meaning: "A majority of the masters responds, but none of them leads.",
        remedy: "retry in a second, then check the masters' logs",
    }

    MASTER_DOWN("MasterDown", Critical) {
        meaning: "A master does not respond.",
        remedy: "on its machine, check its log and that it is running",
    }

    MASTER_NOT_SERVING("MasterNotServing", Critical) {
        meaning: "A master responds, but is cut off from the leader, lags behind it, or cannot \
                  serve a read.",
        remedy: "see its log",
    }

    MASTER_LINK_DOWN("MasterLinkDown", Critical) {
        meaning: "A master cannot reach another one that is running.",
        remedy: "if this lasts, check the network and firewalls",
    }

    CONTROLLERS_NOT_RUNNING("ControllersNotRunning", Critical) {
        meaning: "The leader has not started its controllers and scheduler.",
        remedy: "retry shortly",
    }

    SPLIT_CLUSTER("SplitCluster", Critical) {
        meaning: "Masters of two clusters respond under one cluster ID.",
        remedy: "stop the master that has lost its data (docs/operations.md, \"A master is lost\")",
    }

    MASTER_DAMAGED("MasterDamaged", Critical) {
        meaning: "A master's data is corrupt, incomplete or different from the others' (alarm \
                  CORRUPT).",
        remedy: "it repairs itself from the other masters; if it cannot, the finding says why",
    }

    DATA_NOT_CONFIRMED("DataNotConfirmed", Critical) {
        meaning: "The leader's comparison of the masters' data has reached no agreement.",
        remedy: "bring all masters up, and see the leader's log",
    }

    STORE_FULL("StoreFull", Critical) {
        meaning: "The store has reached its quota, or a master's disk is full (alarm NOSPACE).",
        remedy: "delete objects and run `quorate compact`, free disk space on it, or raise \
                 --size-budget-mb on all masters",
    }

    DISK_STALLED("DiskStalled", Critical) {
        meaning: "A write to a master's disk does not return (alarm DISK_STALLED).",
        remedy: "check the disk and `dmesg` on its machine; it recovers by itself once writes \
                 return",
    }

    DISK_NEARLY_FULL("DiskNearlyFull", Critical) {
        meaning: "A master's disk is nearly full (alarm DISK_LOW). It gets no vote, and goes \
                  offline once the quorum can do without it.",
        remedy: "free disk space on its machine",
    }

    VOTE_WITHHELD("VoteWithheld", Critical) {
        meaning: "A master refuses its vote, because an election could lose writes that another \
                  master has.",
        remedy: "the finding names that master, and the command that ends this state",
    }

    CLOCK_SKEW("ClockSkew", Critical) {
        meaning: "A master's clock disagrees with the majority's (alarm CLOCK_SKEW).",
        remedy: "correct it, and check time synchronisation with `timedatectl` on its machine",
    }

    MASTER_ALARM("MasterAlarm", Critical) {
        meaning: "A master of a later release has raised an alarm that has no code in this one.",
        remedy: "see its log",
    }

    API_ADDRESS_DOWN("ApiAddressDown", Critical) {
        meaning: "No master responds at the API address.",
        remedy: "it needs a healthy master with --api-address and a ready agent, on a network that \
                 honours ARP: see `quorate describe service quorate-api -n kube-system`",
    }

    CLUSTER_NOT_OBSERVED("ClusterNotObserved", Unknown) {
        meaning: "The state of the masters or the nodes could not be observed.",
        remedy: "run `quorate status` as an administrator; if this lasts, see the masters' logs",
    }

    MASTER_REPAIRED("MasterRepaired", Warning) {
        meaning: "A master has repaired its data in the last 24 hours.",
        remedy: "check the disk and `dmesg`",
    }

    POSSIBLE_DATA_LOSS("PossibleDataLoss", Warning) {
        meaning: "In the last 24 hours, a master has continued without the end of its log, of \
                  which no other master had a copy.",
        remedy: "check the disk, and repeat the last changes if they are missing",
    }

    SCRUB_FAILING("ScrubFailing", Warning) {
        meaning: "A master could not check its files for damage.",
        remedy: "check its log and its disk",
    }

    STORE_NEARLY_FULL("StoreNearlyFull", Warning) {
        meaning: "A master's store takes more than 80% of its quota.",
        remedy: "delete objects and run `quorate compact`, or raise --size-budget-mb on all \
                 masters",
    }

    CERTIFICATE_EXPIRING("CertificateExpiring", Warning) {
        meaning: "A certificate of a master, node or user has less left than both 30 days and a \
                  quarter of its lifetime.",
        remedy: "for a master or node, see its log for why it is not renewed; for a user, run \
                 `quorate user add`",
    }

    CA_EXPIRING("CaExpiring", Warning) {
        meaning: "The cluster CA has less left than both 180 days and a quarter of its lifetime.",
        remedy: "run `quorate ca rotate`",
    }

    CERTIFICATE_EXPIRES_TODAY("CertificateExpiresToday", Warning) {
        meaning: "The expiring CA, or an expiring certificate of a master or node, has less than a \
                  day left.",
        remedy: "renew it now: connections fail once it has expired",
    }

    CERTIFICATE_FILE_PROBLEM("CertificateFileProblem", Warning) {
        meaning: "A master cannot use or renew a file in its TLS directory.",
        remedy: "correct the file that the finding names",
    }

    BACKUP_FAILING("BackupFailing", Warning) {
        meaning: "A master's last backup has failed.",
        remedy: "correct the cause, then run `quorate backup now`",
    }

    BACKUP_UPLOAD_FAILING("BackupUploadFailing", Warning) {
        meaning: "The leader's last upload of a backup has failed, or a follower cannot list the \
                  bucket.",
        remedy: "check the bucket and its credentials, then run `quorate backup now`",
    }

    BACKUP_DESTINATION_MISSING("BackupDestinationMissing", Warning) {
        meaning: "The cluster has an S3 key from `quorate backup enable`, but `spec.backup` of the \
                  ClusterConfig is gone, so nothing is uploaded with it.",
        remedy: "run `quorate backup enable` again, or `quorate backup disable` to delete the key",
    }

    BACKUP_PREFIX_SHARED("BackupPrefixShared", Warning) {
        meaning: "Another cluster, such as a copy of this one, uploads to the same prefix, so a \
                  rebuild from the newest backup there may take that cluster's.",
        remedy: "on the other cluster, or on this one if it is the copy, run `quorate backup \
                 disable`, or `quorate backup enable` with another prefix",
    }

    BACKUP_UPLOAD_OVERDUE("BackupUploadOverdue", Warning) {
        meaning: "The newest uploaded backup is older than two intervals and 15 minutes.",
        remedy: "run `quorate backup now`, and check the leader's log",
    }

    BACKUP_OVERDUE("BackupOverdue", Warning) {
        meaning: "A master's scheduled backup is more than 15 minutes late.",
        remedy: "run `quorate backup now`, and check its log and its clock",
    }

    ENCRYPTION_UNFINISHED("EncryptionUnfinished", Warning) {
        meaning: "Not every stored copy of the Secrets is encrypted with the active key.",
        remedy: "unless it is still running, run `quorate encryption enable`",
    }

    ENCRYPTION_KEY_MISSING("EncryptionKeyMissing", Warning) {
        meaning: "A master cannot load the active encryption key, so it could not restart.",
        remedy: "put the key back, from another master or your own copy",
    }

    FLAGS_DIFFER("FlagsDiffer", Warning) {
        meaning: "A flag that must be the same on all masters is not.",
        remedy: "set the same value on all",
    }

    FLAG_IGNORED("FlagIgnored", Warning) {
        meaning: "A master does not act on a flag, because the cluster has another value.",
        remedy: "correct the flag",
    }

    NOTIFICATION_FAILING("NotificationFailing", Warning) {
        meaning: "A receiver of notifications fails or does not respond.",
        remedy: "check the receiver, then run `quorate notify test`",
    }

    NOTIFICATION_LOST("NotificationLost", Warning) {
        meaning: "In the last hour, a message was dropped because a receiver that accepts others kept refusing it.",
        remedy: "`quorate status --since 24h` shows the findings; look for a filter or size limit at the receiver",
    }

    OBJECT_UNREADABLE("ObjectUnreadable", Warning) {
        meaning: "A stored object cannot be decoded, so its health is not known.",
        remedy: "replace or delete the object",
    }

    NO_TOLERANCE("NoTolerance", Info) {
        meaning: "The cluster has fewer than three voting masters.",
        remedy: "join masters until there are three",
    }

    BACKUPS_ONLY_ON_MASTERS("BackupsOnlyOnMasters", Info) {
        meaning: "No master uploads its backups.",
        remedy: "run `quorate backup enable` (docs/backup.md, \"S3\")",
    }

    BACKUP_KEY_SHARED("BackupKeyShared", Info) {
        meaning: "Cluster backups and volume backups have the same S3 key, so root on a node can \
                  read and delete both.",
        remedy: "give volume backups a key that is limited to their prefix, and replace this one \
                 with `quorate backup enable`",
    }

    MASTER_WITHOUT_AGENT("MasterWithoutAgent", Info) {
        meaning: "A master cannot hold the API address, because its machine runs no agent.",
        remedy: "keep at least two masters with an agent",
    }

    CA_ROTATION_UNFINISHED("CaRotationUnfinished", Info) {
        meaning: "A CA rotation is in progress.",
        remedy: "see `quorate ca status`, then run `quorate ca finish`",
    }

    BINARY_REPLACED("BinaryReplaced", Info) {
        meaning: "A master or an agent still runs a binary that has been replaced on disk, as by a \
                  package upgrade.",
        remedy: "install the same release on all machines, and run `quorate upgrade apply`",
    }

    RELEASES_DIFFER("ReleasesDiffer", Info) {
        meaning: "The masters run different releases.",
        remedy: "finish the upgrade",
    }

    UPGRADE_NOT_FINALIZED("UpgradeNotFinalized", Info) {
        meaning: "All masters support a newer cluster version.",
        remedy: "run `quorate upgrade finalize` once you no longer need to roll back to the old \
                 release",
    }

    MIGRATION_BACKUP_KEPT("MigrationBackupKept", Info) {
        meaning: "A master keeps the backup that it made before it migrated the cluster. Only that \
                  file leads back to the earlier release.",
        remedy: "delete the file once you no longer need it",
    }

    API_IPV6_NOT_SERVED("ApiIpv6NotServed", Warning) {
        meaning: "The ClusterConfig sets ipv6.api, but a master cannot open its port over IPv6.",
        remedy: "give the master's interface an IPv6 address, and free the port there; or turn \
                 ipv6.api off",
    }

    ISSUER_UNREACHABLE("IssuerUnreachable", Warning) {
        meaning: "A master cannot refresh the keys of an OIDC issuer. Tokens that are signed with \
                  known keys, and all certificates, keep working.",
        remedy: "check the provider, the masters' network and spec.authentication of the \
                 ClusterConfig (docs/single-sign-on.md)",
    }

    STANDBY_DOWN("StandbyDown", Warning) {
        meaning: "A standby does not respond, so it cannot replace a voter. A lost voter is a \
                  standby while another has its vote.",
        remedy: "on its machine, check its log and that it is running; if the machine is gone, run \
                 `quorate members remove NAME`, and join another with the flags that it had",
    }

    MASTER_REMOVED("MasterRemoved", Warning) {
        meaning: "Autopilot has removed a lost master, and no other has joined in its place.",
        remedy: "join another master, or accept the smaller cluster with `quorate members remove \
                 NAME`",
    }

    MEMBERSHIP_CHANGE("MembershipChange", Info) {
        meaning: "The leader is changing who votes, leads or is a member, or waits before it does.",
        remedy: "none, unless the finding names an obstacle (docs/reference/zones.md)",
    }

    ZONE_DOWN("ZoneDown", Critical) {
        meaning: "A zone has two or more nodes, and none of them is Ready.",
        remedy: "check the zone's power, and its network to the masters",
    }

    ZONE_HOLDS_QUORUM("ZoneHoldsQuorum", Info) {
        meaning: "The cluster spans zones, but one of them has at least half of the voters.",
        remedy: "run masters in three zones; a standby gets a vote once it is stable, if that \
                 spreads the votes (docs/reference/zones.md)",
    }
}
