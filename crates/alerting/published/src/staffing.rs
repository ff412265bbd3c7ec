//! Counts a node's guard posts (the services that schedule ticks). A post is *staffed* if it has a working persona. The
//! posts publish this data, and the node pages if too few are staffed.

use serde::{Deserialize, Serialize};
use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::types::SubjectName;

/// The minimum number of guard posts on a node. The node pages if fewer posts than this have a working persona, or if
/// those posts use fewer vendors than this.
pub const MIN_POSTS: u32 = 3;
/// Maximum number of guard posts on a node. Each post is a systemd unit, and the Debian package ships this many unit
/// files.
pub const MAX_POSTS: u32 = 8;

/// The subject name of a guard post, such as `post-1`. Posts are numbered from 1.
pub fn post_subject(post: u32) -> SubjectName {
    SubjectName::new(&format!("post-{post}")).expect("`post-` and digits form a valid name")
}

pub fn post_unit(post: u32) -> String {
    format!("zeta-guard-post-{post}.service")
}

/// The number of guard posts in a policy; 0 without `[posts]`.
pub fn count_posts(policy: &Policy) -> u32 {
    let is_guarded =
        |post: &u32| policy.subject(&post_subject(*post)).is_some_and(|subject| subject.unit == post_unit(*post));
    (1..=MAX_POSTS).take_while(is_guarded).last().unwrap_or(0)
}

/// How many of a node's guard posts have a working persona, and with how many vendors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StaffingSummary {
    pub count: u32,
    pub staffed: u32,
    /// The number of distinct vendors in use at the guard posts that are staffed by a persona.
    pub vendors_working: u32,
    /// The number of guard posts that run no persona because of a hold.
    pub held: u32,
    /// The number of staffed posts whose persona has failed over from its preferred vendor.
    pub failed_over: u32,
}

impl StaffingSummary {
    pub fn is_understaffed(self) -> bool {
        self.staffed < MIN_POSTS
    }
}

impl std::fmt::Display for StaffingSummary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let vendors = if self.vendors_working == 1 { "vendor" } else { "vendors" };
        write!(f, "{} of {} guard posts staffed, {} {vendors} working", self.staffed, self.count, self.vendors_working)
    }
}
