//! A node whose files are on volumes, with the permissions that container platforms set.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::{Sandbox, run};

/// Makes a directory and its files accessible to the group, as Kubernetes does at each mount.
fn mount(dir: &Path) {
    let open = |path: &Path, mode| {
        fs::set_permissions(path, Permissions::from_mode(mode)).expect("its mode");
    };
    open(dir, 0o2770);
    for file in fs::read_dir(dir).expect("a directory") {
        open(&file.expect("a file").path(), 0o660);
    }
}

#[test]
#[ignore = "slow"]
fn a_node_starts_again_after_its_cookie_and_its_data_were_mounted_anew() {
    let sandbox = Sandbox::new();
    for start in 1..=3 {
        let ended = sandbox.run(&["a"], "view\n");
        assert_eq!(ended.code, Some(0), "start {start}: {ended:?}");
        let reported = ended.stderr.matches("has taken that right away").count();
        // One message for the cookie, and one for the data directory.
        assert_eq!(reported, if start == 1 { 0 } else { 2 }, "{ended:?}");
        let data = sandbox.path("run");
        let files = fs::read_dir(&data).expect("its data").count();
        assert!(files > 0, "the node has left its address");
        mount(&data);
        mount(&sandbox.path("home"));
    }
}

#[test]
#[ignore = "slow"]
fn a_secret_that_everybody_in_a_container_can_read_is_taken_and_any_other_such_file_is_refused() {
    let sandbox = Sandbox::new();
    let secret = sandbox.path("secret");
    fs::create_dir(&secret).expect("a directory");
    // Kubernetes mounts a secret with such links.
    let fill = "mkdir ..1 && ln -s ..1 ..data && ln -s ..data/cookie cookie && printf %032d 0 >..1/cookie && chmod 644 ..1/cookie";
    let mounts = |rights: &str| {
        let dir = secret.display();
        format!(
            "mount -t tmpfs none '{dir}' && (cd '{dir}' && {fill}) && mount -o remount,{rights} '{dir}'"
        )
    };
    if !sandbox.can_mount(&mounts("ro")) {
        return;
    }
    let node = |rights| {
        let mut command = sandbox.with_mounts(&mounts(rights));
        command.args([binary(), "a", "--cookie-file"]);
        command.arg(secret.join("cookie"));
        run(command, "view\n")
    };
    let taken = node("ro");
    assert_eq!(taken.code, Some(0), "{taken:?}");
    let refused = node("rw");
    refused.assert_stderr(1, "chmod 600");
}
