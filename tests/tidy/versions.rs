//! The rule that a manifest admits no version of a dependency below the one that is compiled and tested.
//!
//! A program that embeds the library keeps the versions of its own lock file, if the manifests allow them.

use crate::Violation;

/// The name and the lowest version of a dependency from a registry, if this line of a manifest declares one.
fn requirement(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once(" = ")?;
    let version = value.strip_prefix("{ version = ").unwrap_or(value).strip_prefix('"')?.split('"').next()?;
    let is_version = version.starts_with(|first: char| first.is_ascii_digit());
    is_version.then_some((name, version))
}

/// The dependencies of the library and the programs whose lowest version is not that of the lock file.
pub(crate) fn untested_versions(path: &str, manifest: &str, lock: &str) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut is_shipped = false;
    for (index, line) in manifest.lines().enumerate() {
        if line.starts_with('[') {
            is_shipped = line.ends_with("dependencies]") && !line.contains("dev-");
        }
        let Some((name, version)) = requirement(line).filter(|_| is_shipped) else { continue };
        let entry = format!("name = \"{name}\"\nversion = \"{version}");
        if !['"', '+'].iter().any(|end| lock.contains(&format!("{entry}{end}"))) {
            let what = format!("`{name}` {version} is not compiled here: require the version in Cargo.lock");
            found.push(Violation::new(path, index + 1, what));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_below_the_locked_one_is_caught() {
        let lock = "name = \"bytes\"\nversion = \"1.12.2\"\n";
        let count = |manifest: &str| untested_versions("Cargo.toml", manifest, lock).len();
        assert_eq!(count("[dependencies]\nbytes = \"1\"\n"), 1);
        assert_eq!(count("[workspace.dependencies]\nbytes = { version = \"1.8.0\", features = [] }\n"), 1);
        assert_eq!(count("[dependencies]\nbytes = \"1.12.2\"\nother.path = \"src/other\"\n"), 0);
        assert_eq!(count("[package]\nversion = \"1\"\n[dev-dependencies]\nbytes = \"1\"\n"), 0);
    }
}
