//! A per-node committee of AI vendors that watches its members and k3s, and repairs them by quorum.
//!
//! Only `zeta_bft::` paths are public API. The workspace's other crates are internal and can change in any release.
//! ARCHITECTURE.md describes the crates.
//!
//! Without the feature `node` only the protocol and its encoding are built.
//!
//! # Where to start
//!
//! | To | Use |
//! |---|---|
//! | Verify a receipt | [`protocol::certificate::check_receipt`], with a [`protocol::roster::Roster`] |
//! | Decode a signed message | [`wire::decode_envelope`] and [`wire::Proto`] |
//! | Ask a running node over gRPC | The messages and clients in [`wire::v1`] |
//!
//! # Example
//!
//! This checks that a quorum authorised a repair, from the node's roster and one line of `zeta-bft history --json`.
//!
//! ```
//! # #[cfg(feature = "node")] {
//! use zeta_bft::protocol::certificate::check_receipt;
//! use zeta_bft::wire::{Proto, decode_envelope};
//!
//! # std::env::set_current_dir("tests/fixtures/released/0.1.0-first")?;
//! let roster = zeta_bft::config::roster::load("etc/roster".as_ref(), &Proto)?;
//! let history = std::fs::read_to_string("history.jsonl")?;
//! let repair: serde_json::Value = serde_json::from_str(history.lines().next().ok_or("no repair")?)?;
//!
//! let intent = repair["intent"].as_str().ok_or("no INTENT receipt")?;
//! let envelope = decode_envelope(&data_encoding::BASE64.decode(intent.as_bytes())?)?;
//! let receipt = check_receipt(&envelope, &roster, &Proto)?;
//!
//! assert_eq!(receipt.certificate().ok_or("no votes")?.vendors().len(), 2);
//! # }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#[cfg(feature = "node")]
#[macro_use]
extern crate zeta_bft_cli;

/// The command line of the `zeta-bft` program. It is not public API.
#[cfg(feature = "node")]
#[doc(hidden)]
pub mod commands;

/// A node's files.
#[cfg(feature = "node")]
pub mod config {
    /// Reads the signed list of a node's members.
    pub mod roster {
        pub use zeta_bft_config::roster::{RosterFileError, load};
    }
}

/// Signed statements, and the checks of them.
pub mod protocol {
    /// Verifies a receipt and its votes.
    pub mod certificate {
        pub use zeta_bft_core::protocol::certificate::{
            CertificateError, CheckedCertificate, CheckedReceipt, CheckedVote, ReceiptError, check_receipt,
        };
    }

    /// What a statement says about a fault.
    pub mod evidence {
        pub use zeta_bft_core::protocol::evidence::{EvidenceStrength, FaultClass, Reason, Verdict};
    }

    /// The members of a node's committee, and their keys.
    pub mod roster {
        pub use zeta_bft_core::protocol::roster::{Member, Roster, RosterError, RosterStatement};
    }

    /// Keys and signatures.
    pub mod signing {
        pub use zeta_bft_core::protocol::signing::{BadSignature, Domain, KeyError, VerifyingKey};
    }

    /// Signed statements and their fields.
    pub mod statement {
        pub use zeta_bft_core::protocol::codec::StatementCodec;
        pub use zeta_bft_core::protocol::statement::{
            ActionCertificate, ActionKind, ActionOutcome, Codec, DecodeError, Envelope, EpisodeStatement, Header,
            JournalHead, OpenError, Receipt, ReceiptKind, Session, StateName, Vote, VoteChoice,
        };
    }

    /// Names, numbers and times.
    pub mod types {
        pub use zeta_bft_core::protocol::types::{
            BootId, ClusterId, Digest, EpisodeId, Incarnation, InvocationId, NameError, NodeId, Nonce, PersonaId,
            PublicKey, Round, Rung, SessionIncarnation, SetEpoch, SubjectName, Timestamp, VendorId, WardenInstance,
        };
    }
}

/// The protobuf encoding.
pub mod wire {
    pub use zeta_bft_core::protocol::policy::{KindName, Mode};
    pub use zeta_bft_core::protocol::view::{HeldBy, OverallStatus};
    #[cfg(not(feature = "node"))]
    pub use zeta_bft_core::wire::v1;
    pub use zeta_bft_core::wire::{OpenEnum, Proto, decode_envelope};
    #[cfg(feature = "node")]
    pub use zeta_bft_net::v1;
}
