//! Only a release calls itself one.

use support::programs::annulus_command;

#[test]
fn a_build_with_unreleased_changes_has_a_suffix_in_its_version() {
    let output = String::from_utf8(annulus_command("--version").output().unwrap().stdout).unwrap();
    let version = output.trim().strip_prefix("annulus ").unwrap();
    let sections = include_str!("../../CHANGELOG.md").split("\n## ").skip(1);
    let mut headings =
        sections.filter(|it| it.trim() != "Unreleased").flat_map(|it| it.split_whitespace().next());
    match version.split_once('-') {
        Some((next, _)) => assert!(headings.all(|it| it != next), "{next} is released: raise the version"),
        None => assert_eq!(headings.next(), Some(version), "between releases, the version ends with -dev"),
    }
}
