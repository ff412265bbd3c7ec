//! Tests the API check itself, with small sample crates and the real rustdoc.

use super::json::Crate;
use crate::listing::Listing;

const RELEASED: &str = "
pub mod hand {
    #[derive(Clone)] pub struct Deed { pub unit: String }
    impl Deed { pub const fn size(&self) -> u32 { 0 } }
    pub struct Line { fd: u8 }
    pub enum End { Done, Failed(Deed) }
    #[non_exhaustive] pub enum Open { One }
    pub trait Door { fn admit(&self, deed: Deed); }
    pub fn run(deed: &Deed) -> Option<End> { None }
}
pub use hand::Line;";

const RENAMED: &str = "
#[derive(Clone, Debug)] pub struct Request { pub unit: String }
impl Request { pub const fn size(&self) -> u32 { 0 } pub fn added() {} }
pub struct Line { socket: u16, added: u8 }
pub enum Outcome { Done, Failed(Request) }
#[non_exhaustive] pub enum Open { One, Added }
pub trait Filter { fn admit(&self, request: Request); }
pub fn execute(request: &Request) -> Option<Outcome> { None }
#[doc(hidden)] pub use self::{Request as Deed, Outcome as End, Filter as Door, execute as run};";

/// rustdoc's output for the crate `sample`, which can use the crate `inner`.
fn document(sample: &str, inner: &str) -> Crate {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("sample.rs"), sample).unwrap();
    std::fs::write(dir.path().join("inner.rs"), inner).unwrap();
    let json = "-Zunstable-options --output-format=json --document-hidden-items";
    for (program, arguments) in [
        ("rustc", "inner.rs --crate-type=lib --emit=metadata"),
        ("rustdoc", &format!("inner.rs {json}")),
        ("rustdoc", &format!("sample.rs --extern=inner=libinner.rmeta {json}")),
    ] {
        let mut command = std::process::Command::new(program);
        command.args(arguments.split(' ')).arg("--edition=2024").env("RUSTC_BOOTSTRAP", "1");
        let output = command.current_dir(dir.path()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
    super::merge(&["sample", "inner"].map(|name| std::fs::read(dir.path().join(format!("doc/{name}.json"))).unwrap()))
}

fn list(source: &str, released: &Listing) -> Listing {
    super::list(&document(source, ""), released)
}

#[test]
fn changes_and_additions_in_another_crate_of_the_workspace_are_seen() {
    let released = list(RELEASED, &Listing::default());
    let check = |old, new| {
        let workspace = document("pub use inner::hand::{self, Line};", &RELEASED.replace(old, new));
        (super::list(&workspace, &released).breaks(&released).len(), super::additions(&workspace, &released).len())
    };
    assert_eq!(check("impl Deed {", "impl Deed {"), (0, 0));
    assert_eq!(check("impl Deed {", "impl Deed { #[doc(hidden)] pub fn internal() {}"), (0, 1));
    assert_eq!(check("impl Deed {", "impl Deed { pub fn added() {}"), (0, 1));
    assert_eq!(check("pub const fn size", "const fn size"), (1, 0));
}

#[test]
fn moves_and_renames_behind_re_exports_are_compatible() {
    let released = list(RELEASED, &Listing::default());
    for layout in [
        "pub mod x { ITEMS } pub use x as hand;",
        "mod x { ITEMS } #[doc(hidden)] pub mod hand { pub use crate::x::*; }",
        "pub mod x { ITEMS } mod old { pub mod hand { pub use crate::x::*; } } pub use old::*;",
        "mod private { pub mod x { ITEMS } } pub use private::x as hand;",
        "pub mod x { ITEMS pub use crate::hand::*; } pub mod hand { pub use crate::x::*; }",
    ] {
        let today = list(&(layout.replace("ITEMS", RENAMED) + "pub use hand::Line;"), &released);
        assert_eq!(today.breaks(&released), [""; 0], "{layout}");
    }
}

#[test]
fn breaking_changes_behind_re_exports_are_reported() {
    let released = list(RELEASED, &Listing::default());
    let moved = format!("pub mod x {{ {RENAMED} }} pub mod hand {{ pub use crate::x::*; }} pub use x::Line;");
    for (old, new, expected) in [
        (", execute as run", "", "hand::run: removed"),
        ("pub mod hand", "mod hand", "hand: removed"),
        ("Option<Outcome>", "Option<Open>", "hand::run: changed"),
        ("&Request", "&mut Request", "hand::run: changed"),
        ("const fn", "fn", "hand::Deed::size: changed"),
        ("unit: String", "unit: String, pub added: u8", "hand::Deed: changed"),
        ("unit: String", "unit: String, private: u8", "hand::Deed: changed"),
        ("Clone, ", "", "hand::Deed: changed"),
        ("Done,", "Done, Added,", "hand::End: changed"),
        ("Failed(Request)", "Failed(Request, u8)", "hand::End: changed"),
        ("pub enum Outcome", "#[non_exhaustive] pub enum Outcome", "hand::End: changed"),
        ("Filter {", "Filter { fn added(&self);", "hand::Door: changed"),
        ("Filter {", "Filter: Send {", "hand::Door: changed"),
        ("socket: u16", "socket: std::rc::Rc<u16>", "Line: changed"),
        ("x::*;", "x::*; pub struct Line;", "hand::Line: changed"),
    ] {
        let breaks = list(&moved.replace(old, new), &released).breaks(&released);
        assert!(breaks.iter().any(|found| found.starts_with(expected)), "`{old}` to `{new}`: {breaks:?}");
    }
}
