//! Why an audited call was denied or failed.

use crate::FailureKind;

crate::open_enum! {
    /// The `decision.reason` of an audit event. A reason that also counts refusals which were not
    /// recorded is free text, and so is `Other`.
    pub enum Reason {
        /// The caller left before the response was complete.
        Cancelled = "CANCELLED",
        /// A crash cut the call off, so its target may or may not have done the work.
        Interrupted = "INTERRUPTED",
        /// The agent answered with a task that failed.
        TaskFailed = "TASK_FAILED",
        /// An MCP tool answered with an error.
        ToolError = "TOOL_ERROR",
        /// A peer connected without TLS.
        Plaintext = "PLAINTEXT",
        /// A peer presented no certificate.
        NoCertificate = "NO_CERTIFICATE",
        /// A peer's certificate has expired.
        CertificateExpired = "CERTIFICATE_EXPIRED",
        /// A peer's certificate is from another CA.
        CertificateUntrusted = "CERTIFICATE_UNTRUSTED",
        /// A peer's identity was revoked.
        CertificateRevoked = "CERTIFICATE_REVOKED",
        /// A peer's certificate is for another identity than the expected one.
        WrongIdentity = "WRONG_IDENTITY",
        /// A cluster tried to join with an invitation that is not valid.
        InvalidInvitation = "INVALID_INVITATION",
        /// Another cluster called an agent that is not exported to it.
        NotExported = "NOT_EXPORTED",
        /// A sidecar sent a record that it may not write.
        RecordRejected = "RECORD_REJECTED",
        /// A sidecar discarded records before it could ship them.
        RecordsDiscarded = "RECORDS_DISCARDED",
        /// A sidecar vanished, and may have had records to ship.
        SidecarLost = "SIDECAR_LOST",
        /// A sidecar was revoked, and may have had records to ship.
        SidecarRevoked = "SIDECAR_REVOKED",
        /// A sidecar's log went back to an earlier state.
        SidecarRestored = "SIDECAR_RESTORED",
        /// The nucleus was restored from a backup.
        NucleusRestored = "NUCLEUS_RESTORED",
        /// The database went back to an earlier state.
        DatabaseLostWrites = "DATABASE_LOST_WRITES",
        /// An audit log was removed, replaced, cut short or damaged.
        LogLost = "LOG_LOST",
        ;
        /// The failure that the caller got.
        Failure(FailureKind) by FailureKind::code,
    }
}

impl From<FailureKind> for Reason {
    fn from(kind: FailureKind) -> Self {
        Self::Failure(kind)
    }
}
