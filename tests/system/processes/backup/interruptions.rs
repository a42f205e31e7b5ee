//! Faults at exact moments of `backup create`. The nodes run in the test's process, and the test
//! sees each reply before the command does.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use nix::sys::signal::Signal;
use statekeeper::Node;
use statekeeper::admin::requests::backup::{BackupReply, BackupRequest, ClusterDescription};
use statekeeper::admin::requests::transfer::{TransferReply, TransferRequest};
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::wallet::first::{Call, Wallet};
use statekeeper_harness::{WAIT_TIMEOUT, wait_for, wait_until};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

use crate::system::processes::export::{actors, program, proxy};

/// A request that a node has executed. The command gets the reply when this is dropped.
struct Exchange {
    request: BackupRequest,
    reply: TransferReply,
    to: Option<oneshot::Sender<TransferReply>>,
}

impl Drop for Exchange {
    fn drop(&mut self) {
        if let Some(to) = self.to.take() {
            let _ = to.send(self.reply.clone());
        }
    }
}

fn ask_test(
    test: &Sender<Exchange>,
    request: TransferRequest,
    reply: TransferReply,
) -> TransferReply {
    let TransferRequest::Backup(request) = request else {
        return reply;
    };
    let (to, changed) = oneshot::channel();
    let _ = test.send(Exchange {
        request,
        reply,
        to: Some(to),
    });
    changed.blocking_recv().expect("a reply")
}

struct InterceptedNodes {
    nodes: Vec<Node>,
    exchanges: Receiver<Exchange>,
    runtime: Runtime,
    sandbox: Sandbox,
}

impl InterceptedNodes {
    fn start() -> Self {
        let sandbox = Sandbox::new();
        let runtime = Runtime::new().expect("a runtime");
        let (test, exchanges) = channel();
        let nodes = program(&sandbox, ["a", "b"], |_, builder| builder.register(Wallet));
        let nodes = runtime.block_on(nodes).expect("two nodes");
        proxy::intercept(&nodes[0], move |request, reply| {
            ask_test(&test, request, reply)
        });
        Self {
            nodes,
            exchanges,
            runtime,
            sandbox,
        }
    }

    fn create(&self) -> KillOnDrop {
        self.exchanges.try_iter().for_each(drop);
        let log = || self.sandbox.open_log("create");
        let mut command = self.sandbox.command(binary());
        command
            .args(["backup", "create", "--node", "a"])
            .arg(self.sandbox.path("repo"));
        KillOnDrop::spawn(command.stdout(log()).stderr(log()))
    }

    /// Passes replies on until the request with that name, and holds its reply.
    #[track_caller]
    fn hold(&self, name: &str) -> Exchange {
        loop {
            let exchange = self.exchanges.recv_timeout(WAIT_TIMEOUT).expect(name);
            let is_answered = matches!(exchange.reply, TransferReply::Backup(_));
            if is_answered && format!("{:?}", exchange.request).starts_with(name) {
                return exchange;
            }
        }
    }

    /// Passes each exchange through `change` until the command ends. Returns its exit code.
    fn finish(
        &self,
        mut command: KillOnDrop,
        mut change: impl FnMut(&mut Exchange),
    ) -> Option<i32> {
        let status = wait_for("the command ends", || {
            while let Ok(mut exchange) = self.exchanges.recv_timeout(Duration::from_millis(100)) {
                change(&mut exchange);
            }
            command.exit_status()
        });
        status.code()
    }

    /// Returns the new balance.
    fn deposit(&self, euros: u64) -> u64 {
        let wallet = self.nodes[1].actor::<Wallet>("ann");
        let reply = async { wallet.call(|to| Call::Deposit { euros, to }).await };
        self.runtime.block_on(reply).expect("a reply")
    }

    /// The balance in the latest point.
    fn saved_balance(&self) -> Option<u64> {
        let repository = self.sandbox.path("repo").display().to_string();
        let ended = self
            .sandbox
            .run(&["backup", "export", &repository, "-"], "");
        actors(&ended.stdout).get("ann")?["state"]["euros"].as_u64()
    }
}

#[test]
#[ignore = "slow"]
fn a_signal_resumes_the_sends_and_the_pause_of_a_dead_command_lapses() {
    let cluster = InterceptedNodes::start();
    let command = cluster.create();
    let pause = cluster.hold("Pause");
    command.signal(Signal::SIGTERM);
    let mut has_resumed = false;
    let code = cluster.finish(command, |exchange| {
        has_resumed |= matches!(exchange.request, BackupRequest::Resume(_));
    });
    assert_eq!((code, has_resumed), (Some(1), true));
    drop(pause);

    let mut command = cluster.create();
    let _pause = cluster.hold("Pause");
    command.kill9().expect("a process");
    let payer = cluster.nodes[1].actor::<Wallet>("bob");
    let payee = "ann".to_owned();
    let paid = async { payer.call(|to| Call::Pay { payee, to }).await };
    cluster.runtime.block_on(paid).expect("a reply");
    wait_until("the send arrives", || cluster.deposit(0) == 1);
}

#[test]
#[ignore = "slow"]
fn an_interrupted_pause_is_repeated_and_the_point_has_the_last_change() {
    let cluster = InterceptedNodes::start();
    let lapsed = TransferReply::Backup(BackupReply::Lapsed);
    let later = TransferReply::Later("a member is lost".to_owned());
    for (request, reply) in [("Resume", &lapsed), ("Changes", &lapsed), ("Fetch", &later)] {
        let command = cluster.create();
        let pause = cluster.hold("Pause");
        let interrupted = cluster.deposit(1);
        drop(pause);
        cluster.hold(request).reply = reply.clone();
        let mut balance = interrupted;
        let code = cluster.finish(command, |exchange| {
            if matches!(exchange.request, BackupRequest::Pause(_)) {
                balance = cluster.deposit(1);
            }
        });
        assert!(balance > interrupted, "no new pause follows {request}");
        assert_eq!((code, cluster.saved_balance()), (Some(0), Some(balance)));
    }
}

#[test]
#[ignore = "slow"]
fn another_cluster_a_loss_or_a_restore_during_the_pause_yields_no_point() {
    let cluster = InterceptedNodes::start();
    cluster.deposit(1);
    assert_eq!(cluster.finish(cluster.create(), |_| ()), Some(0));
    cluster.deposit(1);
    let changes: [fn(&mut ClusterDescription); 3] = [
        |description| description.cluster ^= 1,
        |description| description.lost_at += 1,
        |description| description.restoring_since = Some(1),
    ];
    for change in changes {
        let command = cluster.create();
        // The metric gets the earlier point, although this attempt will fail.
        cluster.hold("Report");
        cluster.hold("Pause");
        let code = cluster.finish(command, |exchange| {
            if let TransferReply::Backup(BackupReply::Cluster(description)) = &mut exchange.reply {
                change(description);
            }
        });
        assert_eq!((code, cluster.saved_balance()), (Some(1), Some(1)));
    }
}
