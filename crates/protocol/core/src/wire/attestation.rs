//! Protobuf conversions for attestations.

use super::enums::{parse_evidence, parse_fault_class, parse_verdict};
use super::fields::{parse_bytes, parse_enum, parse_name, required};
use super::v1;
use crate::protocol::evidence::{Attestation, Reason, Verdict};
use crate::protocol::statement::DecodeError;
use crate::protocol::types::{BootId, Digest, Incarnation, InvocationId, SubjectName, Timestamp};

impl From<&Incarnation> for v1::Incarnation {
    fn from(incarnation: &Incarnation) -> Self {
        Self { boot_id: incarnation.boot.0.to_vec(), invocation_id: incarnation.invocation.0.to_vec() }
    }
}

impl TryFrom<v1::Incarnation> for Incarnation {
    type Error = DecodeError;

    fn try_from(message: v1::Incarnation) -> Result<Self, DecodeError> {
        Ok(Self {
            boot: parse_bytes(&message.boot_id, "boot_id", BootId::from_slice)?,
            invocation: parse_bytes(&message.invocation_id, "invocation_id", InvocationId::from_slice)?,
        })
    }
}

impl From<&Attestation> for v1::Attestation {
    fn from(attestation: &Attestation) -> Self {
        Self {
            subject: attestation.subject.as_str().to_owned(),
            incarnation: Some((&attestation.incarnation).into()),
            verdict: v1::Verdict::from(attestation.verdict).into(),
            fault_class: attestation.class.map_or(v1::FaultClass::Unspecified, Into::into).into(),
            evidence: v1::Evidence::from(attestation.evidence).into(),
            reason: attestation.reason.as_str().to_owned(),
            observation: attestation.observation.0.to_vec(),
            observed_at_ns: attestation.observed_at.as_nanos(),
            resume_at: attestation.resume_at,
        }
    }
}

impl TryFrom<v1::Attestation> for Attestation {
    type Error = DecodeError;

    fn try_from(message: v1::Attestation) -> Result<Self, DecodeError> {
        let verdict = parse_verdict(message.verdict)?;
        // Only a DOWN verdict must name a fault class.
        let class = match parse_fault_class(message.fault_class) {
            Ok(class) => Some(class),
            Err(DecodeError::Missing(_)) if verdict != Verdict::Down => None,
            Err(error) => return Err(error),
        };
        Ok(Self {
            subject: parse_name(&message.subject, "subject", SubjectName::new)?,
            incarnation: required(message.incarnation, "incarnation")?.try_into()?,
            verdict,
            class,
            evidence: parse_evidence(message.evidence)?,
            reason: parse_enum(&message.reason, "reason", Reason::from_word)?,
            observation: parse_bytes(&message.observation, "observation", Digest::from_slice)?,
            observed_at: Timestamp::from_nanos(message.observed_at_ns),
            resume_at: message.resume_at,
        })
    }
}
