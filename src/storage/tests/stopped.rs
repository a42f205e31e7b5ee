//! The reader of stopped stores.

use super::*;
use crate::storage::{find_stores, read_store};

#[test]
fn the_stores_of_a_stopped_node_are_found_and_read_without_a_change() -> Result<(), Error> {
    let data = Data::new();
    let (root, disk) = (data.0.path(), data.0.path().join("a.disk"));
    let mut stores = Vec::new();
    for name in ["aside-1", "previous-1", "records"] {
        run(&data, &[(name, "x")]);
        stores.push(disk.join(name));
        fs::rename(data.dir(), disk.join(name)).expect("the records move");
    }
    let running = data.store(Limit::DEFAULT);
    for path in [root, &disk, &stores[0]] {
        assert!(matches!(find_stores(path), Err(Error::Locked(_))));
    }
    drop(running);
    fs::remove_file(disk.join("lock")).expect("the lock is removed");

    let before = tree(root);
    assert_eq!(find_stores(root)?, stores);
    assert_eq!(find_stores(&disk)?, stores);
    assert_eq!(find_stores(&stores[1])?, stores[1..2]);
    assert!(find_stores(&root.join("missing")).is_err());
    let mut count = 0;
    assert!(read_store(&stores[0], |_| count += 1)?.found.has_records);
    assert_eq!((count, tree(root)), (1, before));
    Ok(())
}
