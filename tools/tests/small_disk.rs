//! The small disk keeps the names under which programs use it.

use annulus_tools::small_disk::SmallDisk;
use support::needs::Need;

#[test]
fn a_small_disk_is_mounted_and_filled() {
    if !Need::Namespaces.is_met() {
        return;
    }
    let disk = SmallDisk::try_mount(2).unwrap();
    std::fs::write(disk.path.join("before"), "x").unwrap();
    disk.try_fill().unwrap();
    let refused = std::fs::write(disk.path.join("after"), "x").unwrap_err();
    assert_eq!(refused.kind(), std::io::ErrorKind::StorageFull);
}
