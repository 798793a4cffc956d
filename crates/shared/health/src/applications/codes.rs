//! The codes of findings about applications.

use crate::model::{Code, Section, Severity};

pub static WORKLOAD_DOWN: Code = Code {
    name: "WorkloadDown",
    section: Section::Applications,
    severity: Severity::Critical,
    meaning: "A workload has no ready pod. A pod gets 2 minutes to pass its healthcheck, \
              and at most 10 for its whole start.",
    remedy: "see `quorate describe` and `quorate logs` for it and its pods",
};

pub static WORKLOAD_STARTING: Code = Code {
    name: "WorkloadStarting",
    section: Section::Applications,
    severity: Severity::Info,
    meaning: "A workload has no ready pod, but not for long enough to count as down.",
    remedy: "unless another finding explains it, wait, or see `quorate describe` for its pods",
};

pub static WORKLOAD_DEGRADED: Code = Code {
    name: "WorkloadDegraded",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "A workload has ready pods, but others have failed or its rollout is stuck.",
    remedy: "see `quorate describe` and `quorate logs` for it and its pods",
};

pub static CONTAINER_CRASHING: Code = Code {
    name: "ContainerCrashing",
    section: Section::Applications,
    severity: Severity::Critical,
    meaning: "A container has restarted at least 3 times, and its last run took less than 10 \
              minutes. It is over once the container has run twice as long, and at least 30 \
              seconds.",
    remedy: "see `quorate logs --previous POD`",
};

pub static RESTORE_HOOK_FAILING: Code = Code {
    name: "RestoreHookFailing",
    section: Section::Applications,
    severity: Severity::Critical,
    meaning: "A container does not start, because the restore hook for its volume fails.",
    remedy: "correct the hook, or restore another backup (docs/reference/database-backups.md)",
};

pub static JOB_FAILED: Code = Code {
    name: "JobFailed",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "A Job has failed. Of a CronJob's Jobs, only the last finished one counts.",
    remedy: "see its pods' logs, then run it again or delete the Job",
};

pub static POD_FAILED: Code = Code {
    name: "PodFailed",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "A pod without a controller has failed.",
    remedy: "see its logs, then delete it",
};

pub static POD_STUCK_TERMINATING: Code = Code {
    name: "PodStuckTerminating",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "A deleted pod remains 2 minutes after its grace period, although its node is not \
              down.",
    remedy: "see its finalizers and events in `quorate describe pod`",
};

pub static ROLLOUT_ROLLED_BACK: Code = Code {
    name: "RolloutRolledBack",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "An update of a Deployment was rolled back automatically within the last hour.",
    remedy: "correct the update, and apply it again",
};

pub static FENCING_IMPAIRED: Code = Code {
    name: "FencingImpaired",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "A fenced pod would not fail over, or its node lacks a safeguard.",
    remedy: "see docs/reference/fencing.md",
};

pub static LOAD_BALANCER_NOT_READY: Code = Code {
    name: "LoadBalancerNotReady",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "A load balancer cannot get its address or ports, or the pool of addresses is invalid.",
    remedy: "correct the Service, or the ConfigMap kube-system/load-balancer-pool",
};

pub static SITE_CERTIFICATE_FAILING: Code = Code {
    name: "SiteCertificateFailing",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "A certificate of an Ingress cannot be ordered, renewed or read.",
    remedy: "see `quorate acme status`, or put a valid certificate into the Secret",
};

pub static SITE_CERTIFICATE_EXPIRING: Code = Code {
    name: "SiteCertificateExpiring",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "A certificate of an Ingress is close to its end.",
    remedy: "see `quorate acme status`, or put a new certificate into the Secret",
};

pub static SITE_CERTIFICATE_EXPIRED: Code = Code {
    name: "SiteCertificateExpired",
    section: Section::Applications,
    severity: Severity::Critical,
    meaning: "A certificate of an Ingress has expired.",
    remedy: "see `quorate acme status`, or put a new certificate into the Secret",
};

pub static VOLUME_PENDING: Code = Code {
    name: "VolumePending",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "A PVC has no volume after 2 minutes, because its StorageClass or driver is missing.",
    remedy: "see `quorate describe pvc`",
};

pub static VOLUME_UNAVAILABLE: Code = Code {
    name: "VolumeUnavailable",
    section: Section::Applications,
    severity: Severity::Critical,
    meaning: "The only node with a PVC's data is not ready, or was deleted.",
    remedy: "start that node or join its machine again, or restore the PVC on another",
};

pub static VOLUME_ATTACHMENT_STUCK: Code = Code {
    name: "VolumeAttachmentStuck",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "A CSI volume cannot be attached or detached, or is held by a node that is not \
              ready.",
    remedy: "see `quorate get volumeattachments`",
};

pub static VOLUME_LOST: Code = Code {
    name: "VolumeLost",
    section: Section::Applications,
    severity: Severity::Critical,
    meaning: "A PVC's data is missing or stale, or its directory was recreated.",
    remedy: "`quorate volume list PVC` shows the backups that can be restored",
};

pub static VOLUME_DELETING: Code = Code {
    name: "VolumeDeleting",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "A PVC was deleted, and only its pods keep it.",
    remedy: "back it up if its data is still needed",
};

pub static VOLUME_RESTORING: Code = Code {
    name: "VolumeRestoring",
    section: Section::Applications,
    severity: Severity::Info,
    meaning: "A PVC is being restored.",
    remedy: "`quorate volume list` shows when it is done",
};

pub static VOLUME_RESTORE_FAILING: Code = Code {
    name: "VolumeRestoreFailing",
    section: Section::Applications,
    severity: Severity::Critical,
    meaning: "The restore of a PVC has failed, and is retried.",
    remedy: "check the destination of backups, and the node's disk space",
};

pub static VOLUME_BACKUP_FAILING: Code = Code {
    name: "VolumeBackupFailing",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "The last backup of a PVC, scheduled or manual, has failed, or its schedule is \
              invalid.",
    remedy: "remove the cause, then run `quorate volume backup`",
};

pub static VOLUME_BACKUP_OVERDUE: Code = Code {
    name: "VolumeBackupOverdue",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "A scheduled backup of a PVC is late.",
    remedy: "see `quorate volume list`, and run `quorate volume backup`",
};

pub static VOLUME_BACKUP_DAMAGED: Code = Code {
    name: "VolumeBackupDamaged",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "Backups of a PVC have disappeared, failed verification, or could not be confirmed.",
    remedy: "check the destination of backups, then run `quorate volume list PVC --refresh`",
};

pub static VOLUME_BACKUP_INCONSISTENT: Code = Code {
    name: "VolumeBackupInconsistent",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "Files changed while a PVC's last or restored backup was made.",
    remedy: "use a backup hook, or pause the container during backups",
};

pub static VOLUME_BACKUPS_ONLY_ON_NODES: Code = Code {
    name: "VolumeBackupsOnlyOnNodes",
    section: Section::Applications,
    severity: Severity::Info,
    meaning: "A PVC's backups are kept only on the cluster's machines.",
    remedy: "choose S3 or a network share with `quorate volume configure`",
};

pub static VOLUME_UNPROTECTED: Code = Code {
    name: "VolumeUnprotected",
    section: Section::Applications,
    severity: Severity::Info,
    meaning: "A PVC has neither a replica nor a backup.",
    remedy: "see `quorate volume schedule`; the schedule `off` accepts the risk",
};

pub static IMAGE_SINGLE_COPY: Code = Code {
    name: "ImageSingleCopy",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "A pushed image is on fewer ready nodes than it should be.",
    remedy: "if this lasts, check the nodes' disk space and the leader's log",
};

pub static IMAGE_UNAVAILABLE: Code = Code {
    name: "ImageUnavailable",
    section: Section::Applications,
    severity: Severity::Critical,
    meaning: "No ready node has a pushed image.",
    remedy: "start its nodes, or push it again",
};

pub static IMAGE_BACKUP_FAILING: Code = Code {
    name: "ImageBackupFailing",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "The backup or the restore of a pushed image has failed.",
    remedy: "check the destination of volume backups; see `quorate image ls -A -o json`",
};

pub static IMAGE_NOT_BACKED_UP: Code = Code {
    name: "ImageNotBackedUp",
    section: Section::Applications,
    severity: Severity::Info,
    meaning: "A pushed image is in use, and has no backup off the cluster's machines yet.",
    remedy: "the leader backs it up to the destination of `quorate volume configure`",
};

pub static OPERATION_STUCK: Code = Code {
    name: "OperationStuck",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "A step of an operation has failed, and is retried.",
    remedy: "remove the cause; see `quorate get operations -A`",
};

pub static OPERATION_FAILED: Code = Code {
    name: "OperationFailed",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "An operation from a manifest has failed, and was undone.",
    remedy: "see `quorate get operations -A`, and delete the failed ones",
};

pub static DEPLOY_INCOMPLETE: Code = Code {
    name: "DeployIncomplete",
    section: Section::Applications,
    severity: Severity::Warning,
    meaning: "A deploy has failed, and some services did not return to the previous release.",
    remedy: "see `quorate compose history`, then deploy or roll back; to accept it, delete the operation",
};

pub static APPLICATIONS_NOT_OBSERVED: Code = Code {
    name: "ApplicationsNotObserved",
    section: Section::Applications,
    severity: Severity::Unknown,
    meaning: "Some objects could not be read, so findings about applications may be missing.",
    remedy: "retry, or ask a user who may list them in all namespaces",
};

pub static ALL: &[&Code] = &[
    &WORKLOAD_DOWN,
    &WORKLOAD_STARTING,
    &WORKLOAD_DEGRADED,
    &CONTAINER_CRASHING,
    &RESTORE_HOOK_FAILING,
    &JOB_FAILED,
    &POD_FAILED,
    &POD_STUCK_TERMINATING,
    &ROLLOUT_ROLLED_BACK,
    &FENCING_IMPAIRED,
    &LOAD_BALANCER_NOT_READY,
    &SITE_CERTIFICATE_FAILING,
    &SITE_CERTIFICATE_EXPIRING,
    &SITE_CERTIFICATE_EXPIRED,
    &VOLUME_PENDING,
    &VOLUME_UNAVAILABLE,
    &VOLUME_ATTACHMENT_STUCK,
    &VOLUME_LOST,
    &VOLUME_DELETING,
    &VOLUME_RESTORING,
    &VOLUME_RESTORE_FAILING,
    &VOLUME_BACKUP_FAILING,
    &VOLUME_BACKUP_OVERDUE,
    &VOLUME_BACKUP_DAMAGED,
    &VOLUME_BACKUP_INCONSISTENT,
    &VOLUME_BACKUPS_ONLY_ON_NODES,
    &VOLUME_UNPROTECTED,
    &IMAGE_SINGLE_COPY,
    &IMAGE_UNAVAILABLE,
    &IMAGE_BACKUP_FAILING,
    &IMAGE_NOT_BACKED_UP,
    &OPERATION_STUCK,
    &OPERATION_FAILED,
    &DEPLOY_INCOMPLETE,
    &APPLICATIONS_NOT_OBSERVED,
];
