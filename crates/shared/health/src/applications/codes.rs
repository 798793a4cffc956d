//! The codes of findings about applications.

use crate::model::define_codes;

define_codes! {
    Applications;

    WORKLOAD_DOWN("WorkloadDown", Critical) {
        meaning: "A workload has no ready pod. A pod gets 2 minutes to pass its healthcheck, and \
                  at most 10 for its whole start.",
        remedy: "see `quorate describe` and `quorate logs` for it and its pods",
    }

    WORKLOAD_STARTING("WorkloadStarting", Info) {
        meaning: "A workload has no ready pod, but not for long enough to count as down.",
        remedy: "unless another finding explains it, wait, or see `quorate describe` for its pods",
    }

    WORKLOAD_DEGRADED("WorkloadDegraded", Warning) {
        meaning: "A workload has ready pods, but others have failed or its rollout is stuck.",
        remedy: "see `quorate describe` and `quorate logs` for it and its pods",
    }

    CONTAINER_CRASHING("ContainerCrashing", Critical) {
        meaning: "A container has restarted at least 3 times, and its last run took less than 10 \
                  minutes. It is over once the container has run twice as long, and at least 30 \
                  seconds. A run that ended with its machine (reason `Interrupted`) is no crash.",
        remedy: "see `quorate logs --previous POD`",
    }

    RESTORE_HOOK_FAILING("RestoreHookFailing", Critical) {
        meaning: "A container does not start, because the restore hook for its volume fails.",
        remedy: "correct the hook, or restore another backup (docs/reference/database-backups.md)",
    }

    JOB_FAILED("JobFailed", Warning) {
        meaning: "A Job has failed. Of a CronJob's Jobs, only the last finished one counts.",
        remedy: "see its pods' logs, then run it again or delete the Job",
    }

    POD_FAILED("PodFailed", Warning) {
        meaning: "A pod without a controller has failed.",
        remedy: "see its logs, then delete it",
    }

    POD_STUCK_TERMINATING("PodStuckTerminating", Warning) {
        meaning: "A deleted pod remains 2 minutes after its grace period, although its node is not \
                  down.",
        remedy: "see its finalizers and events in `quorate describe pod`",
    }

    ROLLOUT_ROLLED_BACK("RolloutRolledBack", Warning) {
        meaning: "An update of a Deployment was rolled back automatically within the last hour.",
        remedy: "correct the update, and apply it again",
    }

    FENCING_IMPAIRED("FencingImpaired", Warning) {
        meaning: "A fenced pod would not fail over, or its node lacks a safeguard.",
        remedy: "see docs/reference/fencing.md",
    }

    LOAD_BALANCER_NOT_READY("LoadBalancerNotReady", Warning) {
        meaning: "A load balancer cannot get its address or ports, or the pool of addresses is \
                  invalid.",
        remedy: "correct the Service, or the ConfigMap kube-system/load-balancer-pool",
    }

    INGRESS_PORT_CLOSED("IngressPortClosed", Warning) {
        meaning: "An Ingress routes to a port that its Service lacks, or on which a ready pod has \
                  refused all connections for 2 minutes, or for 15 s if it has a readiness probe.",
        remedy: "set x-quorate.port, or the Service's targetPort, to the program's port, and have \
                 the program listen on 0.0.0.0",
    }

    INGRESS_ROUTES_STALE("IngressRoutesStale", Warning) {
        meaning: "A ready pod of Traefik or ingress-nginx, in the namespace of that name, has not \
                  watched Ingresses for 2 minutes. It is noticed only while all masters respond.",
        remedy: "see the pod's logs, remove the cause, and delete the pod",
    }

    SITE_CERTIFICATE_FAILING("SiteCertificateFailing", Warning) {
        meaning: "A certificate of an Ingress cannot be ordered, renewed or read.",
        remedy: "see `quorate acme status`, or put a valid certificate into the Secret",
    }

    SITE_CERTIFICATE_EXPIRING("SiteCertificateExpiring", Warning) {
        meaning: "A certificate of an Ingress is close to its end.",
        remedy: "see `quorate acme status`, or put a new certificate into the Secret",
    }

    SITE_CERTIFICATE_EXPIRED("SiteCertificateExpired", Critical) {
        meaning: "A certificate of an Ingress has expired.",
        remedy: "see `quorate acme status`, or put a new certificate into the Secret",
    }

    VOLUME_PENDING("VolumePending", Warning) {
        meaning: "A PVC has no volume after 2 minutes, because its StorageClass or driver is \
                  missing.",
        remedy: "see `quorate describe pvc`",
    }

    VOLUME_UNAVAILABLE("VolumeUnavailable", Critical) {
        meaning: "The only node with a PVC's data is not ready, or was deleted.",
        remedy: "start that node or join its machine again, or restore the PVC on another",
    }

    VOLUME_ATTACHMENT_STUCK("VolumeAttachmentStuck", Warning) {
        meaning: "A CSI volume cannot be attached or detached, or is held by a node that is not \
                  ready.",
        remedy: "see `quorate get volumeattachments`",
    }

    VOLUME_LOST("VolumeLost", Critical) {
        meaning: "A PVC's data is missing or stale, or its directory was recreated.",
        remedy: "`quorate volume list PVC` shows the backups that can be restored",
    }

    VOLUME_DELETING("VolumeDeleting", Warning) {
        meaning: "A PVC was deleted, and only its pods keep it.",
        remedy: "back it up if its data is still needed",
    }

    VOLUME_RESTORING("VolumeRestoring", Info) {
        meaning: "A PVC is being restored.",
        remedy: "`quorate volume list` shows when it is done",
    }

    VOLUME_RESTORE_FAILING("VolumeRestoreFailing", Critical) {
        meaning: "The restore of a PVC has failed, and is retried.",
        remedy: "check the destination of backups, and the node's disk space",
    }

    VOLUME_BACKUP_FAILING("VolumeBackupFailing", Warning) {
        meaning: "The last backup of a PVC, scheduled or manual, has failed, or its schedule is \
                  invalid.",
        remedy: "remove the cause, then run `quorate volume backup`",
    }

    RESTIC_MISSING("ResticMissing", Warning) {
        meaning: "A node that may have to make a scheduled backup of a PVC has no restic.",
        remedy: "install the package restic there",
    }

    VOLUME_BACKUP_OVERDUE("VolumeBackupOverdue", Warning) {
        meaning: "A scheduled backup of a PVC is late.",
        remedy: "see `quorate volume list`, and run `quorate volume backup`",
    }

    VOLUME_BACKUP_DAMAGED("VolumeBackupDamaged", Warning) {
        meaning: "Backups of a PVC have disappeared, failed verification, or could not be \
                  confirmed.",
        remedy: "check the destination of backups, then run `quorate volume list PVC --refresh`",
    }

    VOLUME_BACKUP_INCONSISTENT("VolumeBackupInconsistent", Warning) {
        meaning: "Files changed while a PVC's last or restored backup was made.",
        remedy: "use a backup hook, or pause the container during backups",
    }

    VOLUME_BACKUPS_ONLY_ON_NODES("VolumeBackupsOnlyOnNodes", Info) {
        meaning: "A PVC's backups are kept only on the cluster's machines.",
        remedy: "choose S3 or a network share with `quorate volume configure`",
    }

    VOLUME_UNPROTECTED("VolumeUnprotected", Info) {
        meaning: "A PVC has neither a replica nor a backup.",
        remedy: "see `quorate volume schedule`; the schedule `off` accepts the risk",
    }

    IMAGE_SINGLE_COPY("ImageSingleCopy", Warning) {
        meaning: "A pushed image is on fewer ready nodes than it should be.",
        remedy: "if this lasts, check the nodes' disk space and the leader's log",
    }

    IMAGE_UNAVAILABLE("ImageUnavailable", Critical) {
        meaning: "No ready node has a pushed image.",
        remedy: "start its nodes, or push it again",
    }

    IMAGE_BACKUP_FAILING("ImageBackupFailing", Warning) {
        meaning: "The backup or the restore of a pushed image has failed.",
        remedy: "check the destination of volume backups; see `quorate image ls -A -o json`",
    }

    IMAGE_NOT_BACKED_UP("ImageNotBackedUp", Info) {
        meaning: "A pushed image is in use, and has no backup off the cluster's machines yet.",
        remedy: "the leader backs it up to the destination of `quorate volume configure`",
    }

    OPERATION_STUCK("OperationStuck", Warning) {
        meaning: "A step of an operation has failed, and is retried.",
        remedy: "remove the cause; see `quorate get operations -A`",
    }

    OPERATION_FAILED("OperationFailed", Warning) {
        meaning: "A reboot has stopped, or an operation from a manifest has failed and was undone. \
                  For a reboot, it is over once later ones have taken the remaining machines.",
        remedy: "see `quorate get operations -A`, and delete the failed ones",
    }

    DEPLOY_INCOMPLETE("DeployIncomplete", Warning) {
        meaning: "A deploy has failed, and some services did not return to the previous release.",
        remedy: "see `quorate compose history`, then deploy or roll back; to accept it, delete the \
                 operation",
    }

    APPLICATIONS_NOT_OBSERVED("ApplicationsNotObserved", Unknown) {
        meaning: "Some objects could not be read, so findings about applications may be missing.",
        remedy: "retry, or ask a user who may list them in all namespaces",
    }
}
