//! Input files with Windows encodings and line endings, as editors and Git save them there.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::{Sandbox, run};

use crate::system::processes::operation::starting::start_sh;

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    let marked = format!("\u{feff}{text}");
    marked.encode_utf16().flat_map(bytes).collect()
}

#[test]
#[ignore = "slow"]
fn a_script_that_windows_has_saved_gives_the_same_answers() {
    let cluster = Cluster::start(2);
    let sandbox = &cluster.sandbox;
    let lines = "reward_player \"bücher 1\" 0  \r\n\r\n# x\r\nplayers\r\n\u{1a}";
    for (name, script) in [
        ("mark", format!("\u{feff}{lines}").into_bytes()),
        ("little", utf16(lines, u16::to_le_bytes)),
        ("big", utf16(lines, u16::to_be_bytes)),
        ("returns", lines.replace('\n', "").into_bytes()),
    ] {
        let path = sandbox.path(name);
        fs::write(&path, script).expect("a script");
        let mut node = sandbox.command(binary());
        node.args(["--remsh", "a"])
            .stdin(File::open(path).expect("the script"));
        let ended = node.output().expect("it runs");
        let stdout = String::from_utf8_lossy(&ended.stdout);
        let stderr = String::from_utf8_lossy(&ended.stderr);
        assert_eq!(
            (ended.status.code(), &*stdout, &*stderr),
            (Some(0), "0\n\"bücher 1\"\n", ""),
            "{name}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_cookie_that_windows_has_saved_opens_the_same_cluster() {
    let cluster = Cluster::empty(Sandbox::new());
    cluster.add("a");
    let sandbox = &cluster.sandbox;
    let cookie = sandbox.path("home").join(".statekeeper.cookie");
    let cookie = fs::read_to_string(cookie).expect("the cookie of a");
    let cookie = cookie.replace('\n', " \r\n\r\n");
    for (name, file) in [
        ("mark", format!("\u{feff}{cookie}\u{1a}").into_bytes()),
        ("little", utf16(&cookie, u16::to_le_bytes)),
        ("big", utf16(&cookie, u16::to_be_bytes)),
    ] {
        let path = sandbox.path(name);
        fs::write(&path, file).expect("a cookie");
        fs::set_permissions(&path, Permissions::from_mode(0o600)).expect("its mode");
        let path = path.to_string_lossy();
        let ended = sandbox.run(&[name, "--cookie-file", &path], "connect a\n");
        assert_eq!(ended.stdout, "true\n", "{name}: {ended:?}");
    }
}

#[test]
#[ignore = "slow"]
fn start_sh_runs_in_a_clone_of_git_for_windows() {
    let sandbox = Sandbox::new();
    let (source, clone) = (sandbox.path("source"), sandbox.path("clone"));
    fs::create_dir(&source).expect("a directory");
    let attributes = start_sh().with_file_name(".gitattributes");
    for file in [start_sh(), attributes] {
        let name = file.file_name().expect("a name");
        fs::copy(&file, source.join(name)).expect("a copy");
    }
    let git = |arguments: &[&str]| {
        let mut git: Command = sandbox.command("git");
        git.current_dir(&source).args(arguments);
        let ended = git.stdin(Stdio::null()).output().expect("git runs");
        assert!(ended.status.success(), "{ended:?}");
    };
    git(&["init", "-q"]);
    git(&["add", "."]);
    let author = ["-c", "user.name=x", "-c", "user.email=x@example.org"];
    git(&[&author[..], &["commit", "-q", "-m", "x"]].concat());
    let to = clone.to_string_lossy();
    git(&["clone", "-q", "-c", "core.autocrlf=true", ".", &to]);
    let ended = run(sandbox.command(clone.join("start.sh")), "");
    assert_eq!(ended.code, Some(65), "{ended:?}");
}
