//! The node's polkit rule, for polkit 0.106 or newer.
//!
//! * The warden's user may start page units and nothing else. Repairs go through the executor instead, because any
//!   D-Bus client can delay polkit's answers by keeping it busy. Such a delay is acceptable for a page, but not between
//!   a repair's final check and its start.
//! * For any other request the rule returns nothing, so other rules and polkit's defaults decide.
//! * The rule must not allow transient units, whose command the caller chooses. Detecting them takes two checks. For a
//!   transient unit, systemd 252 passes no unit name. Newer versions pass one, and mention "transient" only in the
//!   human-readable message.

use zeta_bft_host::users::WARDEN;

/// The JavaScript text of the polkit rule that lets the warden start page units.
pub fn rule() -> String {
    format!(
        "// What the warden of zeta-bft may ask PID 1 for: that a page be sent. `zeta-bft polkit` prints this rule, and\n\
         // `zeta-bft init --refresh` writes it anew.\n\
         polkit.addRule(function (action, subject) {{\n\
         \x20   if (action.id !== \"org.freedesktop.systemd1.manage-units\" || subject.user !== \"{WARDEN}\") {{\n\
         \x20       return undefined;\n\
         \x20   }}\n\
         \x20   var unit = action.lookup(\"unit\"), verb = action.lookup(\"verb\");\n\
         \x20   if (typeof unit !== \"string\" || verb !== \"start\") {{\n\
         \x20       return undefined;\n\
         \x20   }}\n\
         \x20   // Units that exist, not such as are made up in the call.\n\
         \x20   if (/transient/.test(action.lookup(\"polkit.message\"))) {{\n\
         \x20       return undefined;\n\
         \x20   }}\n\
         \x20   if (/^zeta-bft-page@([0-9]{{1,20}}|warden)\\.service$/.test(unit)) {{\n\
         \x20       return polkit.Result.YES;\n\
         \x20   }}\n\
         \x20   return undefined;\n\
         }});\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_polkit_rule_allows_only_starting_page_units() {
        let text = rule();
        assert_eq!(text.matches("polkit.Result.YES").count(), 1);
        assert_eq!(text.matches(".service").count(), 1);
        assert!(text.contains(r"/^zeta-bft-page@([0-9]{1,20}|warden)\.service$/.test(unit)"), "{text}");
        assert!(text.is_ascii());
    }
}
