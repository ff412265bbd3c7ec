//! The error for a node that cannot be created.

/// Why a node cannot be created, such as a missing privilege or a failed download. It fails the test.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unavailable(pub String);

impl From<std::io::Error> for Unavailable {
    fn from(error: std::io::Error) -> Self {
        Self(error.to_string())
    }
}
