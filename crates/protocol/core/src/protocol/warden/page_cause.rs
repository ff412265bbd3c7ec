//! The causes for which the warden's state machine asks for a page.

use crate::protocol::evidence::closed_set;

closed_set!(
    /// Each has a row of the same name in the status crate's table of causes, which also has the pages that the core
    /// does not ask for. docs/causes.md describes them.
    PageCause {
        Journal = "journal",
        JournalWaits = "journal_waits",
        Equivocation = "equivocation",
        NoVote = "no_vote",
        MassAccusation = "mass_accusation",
        MutualAccusation = "mutual_accusation",
        CpuTimeUnknown = "cpu_time_unknown",
        KeptFromAnswering = "kept_from_answering",
        NotAsked = "not_asked",
        NoQuorum = "no_quorum",
        Unheard = "unheard",
        Aborted = "aborted",
        ApprovalWanted = "approval_wanted",
        BudgetSpent = "budget_spent",
        LadderPage = "ladder_page",
        LadderSpent = "ladder_spent",
        CrashLoop = "crash_loop",
        StillDown = "still_down",
        Unconfirmed = "unconfirmed",
        Environment = "environment",
        Failing = "failing",
        WantsHuman = "wants_human",
        CopiedAside = "copied_aside",
        LeftStopped = "left_stopped",
        RunbookApproval = "runbook_approval",
        RunbookFailed = "runbook_failed",
        RunbookUndoFailed = "runbook_undo_failed",
        FleetWait = "fleet_wait",
        FleetCertificate = "fleet_certificate",
        FleetProcess = "fleet_process",
        FleetUnreachable = "fleet_unreachable",
        FleetBreaker = "fleet_breaker",
        FleetSlotStuck = "fleet_slot_stuck",
        FleetStale = "fleet_stale",
        FleetCredential = "fleet_credential",
        FleetEtcdMember = "fleet_etcd_member",
        FleetEtcdAlarm = "fleet_etcd_alarm",
    }
);
