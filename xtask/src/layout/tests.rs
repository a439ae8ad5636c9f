//! Tests with the real compiler and linker on a small program.

use super::*;
use crate::cargo::{output, root};

const SOURCE: &str = r#"
fn in_thread() { print!("thread ") }
fn never_called() { print!("never ") }
fn at_end() { print!("end") }
fn main() {
    std::thread::spawn(in_thread).join().unwrap();
    if std::env::args().len() > 1 { never_called() }
    at_end()
}"#;

fn compile(folder: &Path, strip: &str) -> PathBuf {
    let (source, program) = (folder.join("sample.rs"), folder.join("sample"));
    fs::write(&source, SOURCE).unwrap();
    let mut rustc = Command::new("rustc");
    rustc.arg(source).arg(format!("-Cstrip={strip}")).arg("-o").arg(&program).current_dir(root());
    link::save_inputs(&mut rustc, &program);
    run(&mut rustc).unwrap();
    program
}

#[test]
fn the_functions_that_ran_in_any_thread_are_recorded() {
    let folder = tempfile::tempdir().unwrap();
    let inputs = Inputs::of(&compile(folder.path(), "symbols")).unwrap();
    let list = folder.path().join("list");
    trace::record(&inputs.link_with_symbols().unwrap(), &[], &list).unwrap();
    let list = fs::read_to_string(list).unwrap();
    let ran = ["in_thread", "never_called", "at_end"].map(|name| list.contains(name));
    assert_eq!(ran, [true, false, true]);
}

#[test]
fn the_ordered_program_begins_with_the_listed_functions_and_works() {
    let folder = tempfile::tempdir().unwrap();
    let program = compile(folder.path(), "debuginfo");
    let names = trace::functions(&program).unwrap();
    let wanted = ["at_end", "in_thread"]
        .map(|part| names.values().find(|name| name.contains(part)).unwrap().as_str());
    let inputs = Inputs::of(&program).unwrap();
    let ordered = inputs.link_in_order(&wanted).unwrap();
    assert_eq!(Vec::from_iter(trace::functions(&ordered).unwrap().into_values())[..2], wanted);
    assert_eq!(output(&mut Command::new(ordered)).unwrap(), "thread end");
}

#[test]
fn a_program_is_kept_if_the_saved_inputs_are_from_another_build() {
    let folder = tempfile::tempdir().unwrap();
    let program = compile(folder.path(), "symbols");
    fs::write(&program, "newer").unwrap();
    assert!(reorder(&program).unwrap_err().to_string().contains("is from another build"));
    build(&mut Command::new("true"), &program).unwrap();
    assert_eq!(fs::read(&program).unwrap(), b"newer");
    assert!(build(&mut Command::new("false"), &program).is_err());
}

#[test]
fn functions_of_the_same_roles_are_adjacent() {
    let lists = ["gossip\ncache\nmain\nmain\n", "apply\nmain\ngossip\n"].map(String::from);
    assert_eq!(order(&lists), ["gossip", "main", "cache", "apply"]);
}
