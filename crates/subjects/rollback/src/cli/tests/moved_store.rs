//! Tests the move of a store from its place up to 0.8.0.

use super::*;
use crate::target::stores_dir;

const OLD: &str = ".local/state/zeta-bft-rollback/otto";
const NEW: &str = ".zeta-bft-rollback/otto";

fn otto() -> PersonaId {
    PersonaId::new("otto").unwrap()
}

fn with_old_store() -> Home {
    let mut home = Home::npm();
    home.target.store = home.path(OLD);
    home.save().unwrap();
    home
}

fn found_store(home: &Home) -> PathBuf {
    stores_dir(home.dir.path(), &otto()).join("otto")
}

#[test]
fn an_old_store_is_used_until_a_wrapper_moves_it_and_then_outlasts_its_old_place() {
    assert!(found_store(&Home::npm()).ends_with(NEW));
    let mut home = with_old_store();
    assert_eq!(found_store(&home), home.path(OLD));

    home.target.move_old_store(&otto()).unwrap();
    assert_eq!([&home.target.store, &found_store(&home)], [&home.path(NEW); 2]);
    assert_eq!(home.count(".local/state"), 0);

    [".local", "lib", "bin"].into_iter().for_each(|dir| home.remove(dir));
    restore(&home.target).unwrap();
    assert_eq!(home.read("bin/cli"), "good");
}

#[test]
fn a_store_that_cannot_be_moved_stays_in_use() {
    let mut home = with_old_store();
    let restoring = tree::lock(&home.path(OLD)).unwrap();
    assert!(home.target.move_old_store(&otto()).is_err());
    drop(restoring);
    home.write(".zeta-bft-rollback", "a file in the way");
    assert!(home.target.move_old_store(&otto()).is_err());

    assert_eq!([&home.target.store, &found_store(&home)], [&home.path(OLD); 2]);
    home.write("bin/cli", "bad");
    assert!(restore(&home.target).unwrap().starts_with("restored"));
}
