//! systemd notifications (readiness, status, watchdog) for a service with `Type=notify`. Without
//! systemd, this does nothing.

use std::sync::OnceLock;
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::Duration;

use crate::{Node, ViewInfo};
use sd_notify::{NotifyState, notify, watchdog_enabled};
use tokio::time::interval;

/// A message for systemd.
enum SystemdNotice {
    Ready(String),
    Status(String),
    Alive,
    Stopping,
}

/// The channel to the thread that notifies systemd. systemd may not be reading, so no other thread
/// blocks on it.
static NOTIFIER: OnceLock<Sender<SystemdNotice>> = OnceLock::new();

/// Notifies systemd that the node is ready, and of its status from now on. Ready means that the
/// node is in its cluster or waits for others, not that it serves: the first of three nodes cannot
/// serve before the others are started.
pub(crate) fn ready(node: &Node) {
    if std::env::var_os("NOTIFY_SOCKET").is_none_or(|socket| socket.is_empty()) {
        return;
    }
    let (notifier, notices) = channel();
    let _ = NOTIFIER.set(notifier);
    thread::spawn(move || {
        for notice in notices {
            let notified = match &notice {
                SystemdNotice::Ready(status) => {
                    notify(&[NotifyState::Ready, NotifyState::Status(status)])
                }
                SystemdNotice::Status(status) => notify(&[NotifyState::Status(status)]),
                SystemdNotice::Alive => notify(&[NotifyState::Watchdog]),
                SystemdNotice::Stopping => notify(&[NotifyState::Stopping]),
            };
            if let Err(error) = notified {
                tracing::warn!(%error, "cannot notify systemd");
            }
        }
    });
    send_notice(SystemdNotice::Ready(status(&node.view())));
    if let Some(watchdog_timeout) = watchdog_enabled() {
        tokio::spawn(keep_alive(node.clone(), watchdog_timeout));
    }
    let node = node.clone();
    tokio::spawn(async move {
        let mut notified = node.view();
        loop {
            notified = node.wait_for(|view| *view != notified).await;
            send_notice(SystemdNotice::Status(status(&notified)));
        }
    });
}

/// Pings systemd's watchdog several times within its timeout, `watchdog_timeout`. If the node hangs
/// internally, this task hangs too, and systemd restarts the node.
async fn keep_alive(node: Node, watchdog_timeout: Duration) {
    let mut beats = interval((watchdog_timeout / 3).max(Duration::from_millis(1)));
    loop {
        beats.tick().await;
        node.respond().await;
        send_notice(SystemdNotice::Alive);
    }
}

/// Notifies systemd that the node is about to leave, which may take some seconds.
pub(crate) fn stopping() {
    send_notice(SystemdNotice::Stopping);
}

fn send_notice(notice: SystemdNotice) {
    if let Some(notifier) = NOTIFIER.get() {
        // The thread lives as long as the process.
        let _ = notifier.send(notice);
    }
}

/// The view in one line, without the cluster id and the epoch.
fn status(view: &ViewInfo) -> String {
    [view.member_lines(), view.state_lines()]
        .concat()
        .join("; ")
}
